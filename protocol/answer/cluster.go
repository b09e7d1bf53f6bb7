package answer

import (
	"strings"

	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Cluster describes all brokers, and the partitions that cannot be used. Each list of partitions has at most 1000 entries.
type Cluster struct {
	ID         string `json:"cluster"`
	Controller *int32 `json:"controller"` // null: none is known
	Level      int    `json:"level"`      // 0: the server is alone and uses its own metadata
	// MetadataError says why topics cannot be created or changed now, for example because the metadata store is away.
	MetadataError string `json:"metadata_error,omitempty"`
	// MetadataStore names that store, such as "ZooKeeper" or "etcd". It is set only with MetadataError.
	MetadataStore string `json:"metadata_store,omitempty"`
	// GroupsMinInSync is set if the consumer groups have three replicas or more.
	GroupsMinInSync int                `json:"groups_min_insync,omitempty"`
	Notes           []Problem          `json:"notes,omitempty"` // of this broker; they need no action yet
	Brokers         []ClusterBroker    `json:"brokers"`
	Offline         []OfflinePartition `json:"offline"`
	// UnderReplicated has the partitions of which a replica is down or not in sync. Those in BelowMinInSync also refuse
	// publishes.
	UnderReplicated []PartitionReplicas `json:"under_replicated,omitempty"`
	BelowMinInSync  []PartitionReplicas `json:"below_min_insync,omitempty"`
	Damaged         []DamagedReplica    `json:"damaged,omitempty"`  // of this broker only
	Problems        []Problem           `json:"problems,omitempty"` // of all brokers that answer
	Moving          int                 `json:"moving,omitempty"`   // partitions with a pending move
	Counts          ReplicaCounts       `json:"-"`                  // set only inside the server
}

// ReplicaCounts counts the partitions that lack replicas, without the limit of the lists.
type ReplicaCounts struct{ UnderReplicated, BelowMinInSync, Leaderless, Damaged int }

// DamagedReplica is a replica with damage that could not be repaired from another one.
type DamagedReplica struct {
	Topic     string        `json:"topic"`
	Partition partition.ID  `json:"partition"`
	Broker    int32         `json:"broker"`
	Offset    record.Offset `json:"offset"` // of the first damaged record
}

// PartitionReplicas describes the replicas of a partition.
type PartitionReplicas struct {
	Topic     string       `json:"topic"`
	Partition partition.ID `json:"partition"`
	Leader    int32        `json:"leader"`
	Replicas  []int32      `json:"replicas"`
	ISR       []int32      `json:"isr"`
	Running   []int32      `json:"running"` // the part of ISR that can be reached and keeps up
	MinInSync int          `json:"min_insync"`
	Missing   int          `json:"missing,omitempty"` // number of further replicas that have no broker
}

// ClusterBroker is a broker of a cluster.
type ClusterBroker struct {
	Broker
	State       string `json:"state"`                // "running" or "down"
	Reason      string `json:"reason,omitempty"`     // why it is down
	Registered  bool   `json:"registered,omitempty"` // it is down for this broker, but runs according to the metadata
	Partitions  int    `json:"partitions"`           // that it leads
	Replicas    int    `json:"replicas,omitempty"`   // partitions that it leads or follows; only in a cluster
	Incarnation int64  `json:"incarnation,omitempty"`
	HTTP        string `json:"http,omitempty"`
	Kafka       string `json:"kafka,omitempty"`      // HOST:PORT for Kafka's clients
	KafkaMore   string `json:"kafka_more,omitempty"` // the same for the ports after the first, joined by commas
	WebSocket   string `json:"websocket,omitempty"`  // HOST:PORT for such clients
	Version     string `json:"version,omitempty"`
	Rack        string `json:"rack,omitempty"`
	Draining    bool   `json:"draining,omitempty"`
	Full        bool   `json:"full,omitempty"`      // its disk is nearly full, so it gets no replicas
	SlowDisk    bool   `json:"slow_disk,omitempty"` // the cluster avoids its disk, which is much slower than the others
	Voter       string `json:"voter,omitempty"`     // "running", "joining" or "down" if the broker stores the metadata

	FollowerFetch bool `json:"follower_fetch,omitempty"` // it has kafka.follower_fetch
}

// KafkaAddresses returns the advertised address of each port for Kafka's clients.
func (b ClusterBroker) KafkaAddresses() []string {
	return strings.FieldsFunc(b.Kafka+","+b.KafkaMore, func(r rune) bool { return r == ',' })
}

// OfflinePartition is a partition that cannot be used now.
type OfflinePartition struct {
	Topic     string       `json:"topic"`
	Partition partition.ID `json:"partition"`
	Leader    int32        `json:"leader"`
	Reason    string       `json:"reason"`
}

// NoLeader is the Leader of a partition that has none.
const NoLeader = -1

// The states of brokers. A partition that is not served is also down.
const (
	StateRunning = "running"
	StateDown    = "down"
	StateJoining = "joining" // only of a voter
)

// Problem is something on one broker that needs an operator.
type Problem struct {
	Kind   string `json:"kind"` // ADMIN.md lists them under CLUSTER
	Broker int32  `json:"broker"`
	Count  int    `json:"count"`  // of the logs or replicas that have it; otherwise 1
	Failed bool   `json:"failed"` // clients are affected now
	What   string `json:"what"`
	Fix    string `json:"fix"`
}

// Election is the result of an unclean election.
type Election struct {
	Topic      string        `json:"topic"`
	Partition  partition.ID  `json:"partition"`
	DryRun     bool          `json:"dry_run"`
	Leader     int32         `json:"leader"`
	Epoch      record.Epoch  `json:"epoch"`
	LogEnd     record.Offset `json:"log_end"`          // records from here on are lost
	Lost       int64         `json:"lost_records"`     // lower bound of the acknowledged ones among them
	GivenUp    []int32       `json:"given_up"`         // brokers that were in sync
	CertainEnd record.Offset `json:"certain_end"`      // from here on, other records may have been acknowledged
	Silent     []int32       `json:"silent,omitempty"` // running brokers that a forced election has ignored
}

// Confirmation is the result of CLUSTER CONFIRM.
type Confirmation struct {
	WasPaused bool `json:"was_paused"`
}
