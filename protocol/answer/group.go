package answer

import (
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Groups lists groups by name.
type Groups struct {
	Groups []Group `json:"groups"`
}

// Group describes a group in a list.
type Group struct {
	Name       string `json:"name"`
	ID         string `json:"id"`
	Generation int64  `json:"generation"`         // number of the newest change of partition owners
	Members    int    `json:"members"`            // number of connected members
	Partitions int    `json:"partitions"`         // number of partitions in which the group has a position
	Lag        int64  `json:"lag"`                // records that the group has not processed yet
	GivenUp    int64  `json:"given_up,omitempty"` // records that have failed too often
	Skipped    int64  `json:"skipped,omitempty"`  // records that were deleted before the group read them
	Broker     *int   `json:"broker,omitempty"`   // id of the broker that runs the group; nil without a cluster
	Home       string `json:"home,omitempty"`     // in a cluster: the internal partition with its positions, such as __groups/0

	UnknownPartitions  int  `json:"unknown_partitions,omitempty"`   // partitions whose lag is unknown, and is missing in Lag
	IsEstimate         bool `json:"estimate,omitempty"`             // Lag may include records that compaction has removed
	LettersExpireEarly bool `json:"letters_expire_early,omitempty"` // the topic for dead letters has a shorter retention than a source

	Damage string `json:"damage,omitempty"` // why the stored settings cannot be read; such a group can only be deleted
}

// GroupInfo describes a group.
type GroupInfo struct {
	Group
	Settings map[string]string `json:"settings"`
	// Settled is true if no partition is about to move to another member.
	Settled    bool         `json:"settled"`
	Records    *RecordsInfo `json:"records,omitempty"` // nil if the members share partitions
	Kafka      *KafkaInfo   `json:"kafka,omitempty"`   // nil unless members use Kafka's protocol
	MemberList []MemberInfo `json:"member_list"`
	// Held is the part of the lag that is in interest streams. These records are deleted with the group, unless another needs them.
	// It may be Unknown, and is nil if the group reads no such stream.
	Held *int64 `json:"held,omitempty"`
}

// HoldsRecords reports whether deleting the group could delete records now.
func (g GroupInfo) HoldsRecords() bool { return g.Held != nil && *g.Held != 0 }

// KafkaInfo describes a group whose members use Kafka's protocol.
type KafkaInfo struct {
	State            string  `json:"state"`                       // Stable, PreparingRebalance, CompletingRebalance or Reconciling
	ProtocolType     string  `json:"protocol_type"`               // such as consumer or connect
	Protocol         string  `json:"protocol"`                    // for consumers, their assignor
	RebalanceSeconds float64 `json:"rebalance_seconds,omitempty"` // how long the present rebalance has lasted
}

// RecordsInfo describes what queue subscriptions have received.
type RecordsInfo struct {
	InFlight  int   `json:"in_flight"`  // delivered, but not acknowledged
	Delayed   int   `json:"delayed"`    // will be delivered again later
	Lost      int64 `json:"lost"`       // upper bound of the records that members did not receive before they died
	GivenUp   int64 `json:"given_up"`   // records that have failed too often
	StaleAcks int64 `json:"stale_acks"` // acknowledgements that came too late, since the start of the server
	// DeadLetterError says why records that were given up cannot be stored as dead letters now. They wait meanwhile.
	DeadLetterError string `json:"dead_letter_error,omitempty"`
	// LastGivenUp is when the group has last given up a record. It is zero if that is unknown.
	LastGivenUp time.Time `json:"last_given_up,omitzero"`
	// PausedUntil is the end of the pause of a JetStream consumer, or zero.
	PausedUntil time.Time `json:"paused_until,omitzero"`
}

// MemberInfo describes a member.
type MemberInfo struct {
	ID string `json:"id"`
	// Connected is false for a member that may still return within its session.
	Connected   bool      `json:"connected"`
	Topics      []string  `json:"topics"`                 // topics and patterns that the member reads
	Partitions  int       `json:"partitions"`             // number of partitions that the member owns
	InFlight    int       `json:"in_flight,omitempty"`    // records that the member has not acknowledged
	Address     string    `json:"address,omitempty"`      // HOST:PORT of the member's connection
	ClientName  string    `json:"client_name,omitempty"`  // from CONNECT
	LastCommit  time.Time `json:"last_commit,omitzero"`   // of the last commit or acknowledgement; zero if there was none
	IdleSeconds float64   `json:"idle_seconds,omitempty"` // time since LastCommit, or since the member has joined; 0 if unknown
}

// Client identifies the program of a member.
type Client struct {
	Address string `json:"address,omitempty"`     // of its connection, also if that is to another broker
	Name    string `json:"client_name,omitempty"` // from CONNECT
}

// Lag describes how far a group is behind.
type Lag struct {
	Name       string         `json:"name"`
	Lag        int64          `json:"lag"`                   // records that the group has not processed yet
	LagSeconds float64        `json:"lag_seconds"`           // age of the oldest record that is not processed; -1 if unknown
	MemberList []MemberInfo   `json:"member_list,omitempty"` // only if the members share records
	Partitions []PartitionLag `json:"partitions"`

	UnknownPartitions int  `json:"unknown_partitions,omitempty"` // partitions whose lag is unknown, and is missing in Lag
	IsEstimate        bool `json:"estimate,omitempty"`           // Lag may include records that compaction has removed
}

// Unknown stands for an offset, a lag or an age that is not known.
const Unknown = -1

// PartitionLag describes one partition of a group. Its offsets and lags may be Unknown.
type PartitionLag struct {
	Topic         string        `json:"topic"`
	Partition     partition.ID  `json:"partition"`
	Member        string        `json:"member"` // the owner; empty if there is none
	Offset        record.Offset `json:"offset"` // the committed position
	LogStart      record.Offset `json:"log_start"`
	HighWatermark record.Offset `json:"high_watermark"`
	Lag           int64         `json:"lag"`
	LagSeconds    float64       `json:"lag_seconds"`
	Skipped       int64         `json:"skipped"`            // records that were deleted before the group read them
	Done          int64         `json:"done,omitempty"`     // records above Offset that are acknowledged, if members share records
	Delayed       int64         `json:"delayed,omitempty"`  // offsets from HighWatermark on that wait for an open transaction; not in Lag
	IsEstimate    bool          `json:"estimate,omitempty"` // Lag may include records that compaction has removed
	Error         errcode.Code  `json:"error,omitempty"`
}

// Moves lists the positions that a seek changes.
type Moves struct {
	Group  string `json:"group"`
	DryRun bool   `json:"dry_run"`
	Moves  []Move `json:"moves"`
	// Preview is set by a dry run. A seek that passes it as expect fails if the group or a topic was created again.
	Preview string `json:"preview,omitempty"`
}

// Move is the change of one position.
type Move struct {
	Topic     string        `json:"topic"`
	Partition partition.ID  `json:"partition"`
	From      record.Offset `json:"from"` // -1 if the group had no position
	To        record.Offset `json:"to"`

	// Only a dry run sets Skips and Repeats.
	Skips   int64 `json:"skips,omitempty"`   // unfinished records that the group will not receive
	Repeats int64 `json:"repeats,omitempty"` // records that the group had finished or passed, and will receive
	Deletes int64 `json:"deletes,omitempty"` // skipped records that a queue deletes, unless another consumer needs them
	AtMost  bool  `json:"at_most,omitempty"` // the counts are upper bounds, for example in a compacted topic
}

// Positions are the committed positions of a group.
type Positions struct {
	Group      string              `json:"group"`
	Partitions []PartitionPosition `json:"partitions"`
}

// PartitionPosition is the next offset that a group reads in a partition.
type PartitionPosition struct {
	Topic     string        `json:"topic"`
	Partition partition.ID  `json:"partition"`
	Offset    record.Offset `json:"offset"`
}

// Redriven is the result of GROUP REDRIVE.
type Redriven struct {
	Group   string `json:"group"`
	DryRun  bool   `json:"dry_run"`
	Records int    `json:"records"` // records that the group receives again
	Deleted int    `json:"deleted"` // dead letters that cannot be delivered, because the topic of their record was deleted
	// Preview is set by a dry run. A redrive that passes it as expect applies only to the dead letters that were counted.
	Preview string `json:"preview,omitempty"`
	// Oldest is set by a dry run. It has the first waiting letter of each partition of the dead-letter topic.
	Oldest []PartitionPosition `json:"oldest,omitempty"`
}

// Restored lists the groups that continue at the positions of their checkpoints.
type Restored struct {
	Groups []RestoredGroup `json:"groups"`
}

// RestoredGroup is a group after GROUP RESTORE.
type RestoredGroup struct {
	Name       string `json:"name"`
	Partitions int    `json:"partitions"` // number of partitions in which the group has a position
	Lag        int64  `json:"lag"`        // records that the group has not processed according to that position
}
