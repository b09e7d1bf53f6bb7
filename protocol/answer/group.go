package answer

import (
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Groups lists groups by name.
type Groups struct {
	Groups []Summary `json:"groups"`
}

// Summary describes a group in a list.
type Summary struct {
	Name       string `json:"name"`
	ID         string `json:"id"`
	Generation int64  `json:"generation"`
	Members    int    `json:"members"`
	Partitions int    `json:"partitions"`         // with a position
	Lag        int64  `json:"lag"`                // records
	GivenUp    int64  `json:"given_up,omitempty"` // as in RecordsInfo
	Skipped    int64  `json:"skipped,omitempty"`  // as in PartitionLag, in all partitions
	Broker     *int32 `json:"broker,omitempty"`   // that runs the group; nil: there is no cluster
	Home       string `json:"home,omitempty"`     // its partition of __groups, in a cluster

	UnknownPartitions  int  `json:"unknown_partitions,omitempty"`   // partitions whose lag is unknown, and is missing in Lag
	LettersExpireEarly bool `json:"letters_expire_early,omitempty"` // the topic for dead letters has a shorter retention than a source
}

// Group describes a group.
type Group struct {
	Summary
	Settings map[string]string `json:"settings"`
	Settled  bool              `json:"settled"`           // every partition has the owner that it should have
	Records  *RecordsInfo      `json:"records,omitempty"` // with queue subscriptions
	Kafka    *KafkaInfo        `json:"kafka,omitempty"`   // while Kafka's clients are the members
	Details  []MemberInfo      `json:"member_list"`
}

// KafkaInfo describes a group whose members use Kafka's protocol.
type KafkaInfo struct {
	State            string  `json:"state"`
	Type             string  `json:"protocol_type"`               // such as consumer or connect
	Protocol         string  `json:"protocol"`                    // for consumers, their assignor
	RebalanceSeconds float64 `json:"rebalance_seconds,omitempty"` // how long the present rebalance has lasted
}

// RecordsInfo describes what queue subscriptions have received.
type RecordsInfo struct {
	InFlight        int    `json:"in_flight"`
	Delayed         int    `json:"delayed"`                     // will be delivered again later
	Lost            int64  `json:"lost"`                        // at most so many records were sent to members that died, and not received
	GivenUp         int64  `json:"given_up"`                    // records that have failed too often
	StaleAcks       int64  `json:"stale_acks"`                  // acknowledgements that came too late, since the start of the server
	DeadLetterError string `json:"dead_letter_error,omitempty"` // why dead letters wait to be stored

	LastGivenUp time.Time `json:"last_given_up,omitzero"`
	PausedUntil time.Time `json:"paused_until,omitzero"`
}

// MemberInfo describes a member.
type MemberInfo struct {
	ID         string   `json:"id"`
	Connected  bool     `json:"connected"`
	Topics     []string `json:"topics"`
	Partitions int      `json:"partitions"`
	InFlight   int      `json:"in_flight,omitempty"` // records
	Client
	LastCommit  time.Time `json:"last_commit,omitzero"`   // or acknowledgement
	IdleSeconds float64   `json:"idle_seconds,omitempty"` // since then, or since it has joined; 0: unknown
}

// Client identifies the program of a member.
type Client struct {
	Address string `json:"address,omitempty"`     // of its connection, also if that is to another broker
	Name    string `json:"client_name,omitempty"` // from CONNECT
}

// Lag describes how far a group is behind.
type Lag struct {
	Name       string         `json:"name"`
	Lag        int64          `json:"lag"`                   // records
	LagSeconds float64        `json:"lag_seconds"`           // age of the oldest record that was not committed
	Members    []MemberInfo   `json:"member_list,omitempty"` // with share=records, where partitions have no owners
	Partitions []PartitionLag `json:"partitions"`

	UnknownPartitions int `json:"unknown_partitions,omitempty"` // partitions whose lag is unknown, and is missing in Lag
}

// Unknown stands for an offset, a lag or an age that is not known.
const Unknown = -1

// PartitionLag describes one partition of a group. Its offsets and lags may be Unknown.
type PartitionLag struct {
	Topic         string        `json:"topic"`
	Partition     partition.ID  `json:"partition"`
	Member        string        `json:"member"` // empty: none
	Offset        record.Offset `json:"offset"` // the next one that the group reads
	LogStart      record.Offset `json:"log_start"`
	HighWatermark record.Offset `json:"high_watermark"`
	Lag           int64         `json:"lag"`
	LagSeconds    float64       `json:"lag_seconds"`
	Skipped       int64         `json:"skipped"`        // records that were deleted before the group read them
	Done          int64         `json:"done,omitempty"` // records behind the offset that are done, with share=records
	Error         errcode.Code  `json:"error,omitempty"`
}

// Moves lists the positions that a seek changes.
type Moves struct {
	Group  string `json:"group"`
	DryRun bool   `json:"dry_run"`
	Moves  []Move `json:"moves"`
}

// Move is the change of one position.
type Move struct {
	Topic     string        `json:"topic"`
	Partition partition.ID  `json:"partition"`
	From      record.Offset `json:"from"` // -1: the group had no position
	To        record.Offset `json:"to"`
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
	Records int    `json:"records"` // that the group receives again
	Deleted int    `json:"deleted"` // dead letters that wait because their topic was deleted
}

// Restored lists the groups that continue at the positions of their checkpoints.
type Restored struct {
	Groups []RestoredGroup `json:"groups"`
}

// RestoredGroup is a group after GROUP RESTORE.
type RestoredGroup struct {
	Name       string `json:"name"`
	Partitions int    `json:"partitions"` // with a position
	Lag        int64  `json:"lag"`        // records that the group reads again or for the first time
}
