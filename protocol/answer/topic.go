// Package answer defines the JSON with which the server answers requests. protocol/ADMIN.md describes the fields.
//
// The server, tlfake and the Go client share these types; the client exports them through aliases. The order of the fields
// is the order of the keys on the wire.
package answer

import (
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/timestamp"
)

// Topics lists topics by name.
type Topics struct {
	Topics []Topic `json:"topics"`
}

// Topic describes a topic.
type Topic struct {
	Name       string         `json:"name"`
	ID         string         `json:"id"`
	Settings   map[string]any `json:"settings"`
	Plan       partition.Plan `json:"plan"`
	Partitions []Partition    `json:"partitions"`
	Live       bool           `json:"live,omitempty"`    // by subjects.live, which came later than the topic
	Ignored    []string       `json:"ignored,omitempty"` // Kafka's configurations that lack their effect, as name=value
	Mirror     string         `json:"mirror,omitempty"`  // set while the topic is the read-only copy of this mirror
	IsKept     bool           `json:"kept,omitempty"`    // the source of the copy was deleted
	// HasGaps means that compaction or deleted messages may have left offsets without records.
	HasGaps bool `json:"gaps,omitempty"`
	// Flows describes the sources, transform and republishing of a stream for people, and names their owner to
	// administrators. Only TOPIC INFO sets it.
	Flows map[string]string `json:"flows,omitempty"`
}

// Partition describes a partition of a topic.
type Partition struct {
	Partition int32   `json:"partition"`
	Leader    int32   `json:"leader"` // -1: none
	Epoch     int32   `json:"epoch"`
	Replicas  []int32 `json:"replicas"`
	ISR       []int32 `json:"isr"`
	// State, Error and Reason are set while the partition is offline: "down", the error code of its requests, and the
	// cause.
	State  string `json:"state,omitempty"`
	Error  string `json:"error,omitempty"`
	Reason string `json:"reason,omitempty"`
	*Extent
	Cleaning *Cleaning `json:"cleaning,omitempty"` // only in TOPIC INFO, and only if the cleaner works on the topic
	Tier     *Tier     `json:"tier,omitempty"`     // only in TOPIC INFO of a tiered topic, and only if the leader answers
}

// Tier says where the records of a tiered partition are. Those from LocalStart up to UploadedEnd are in both places.
type Tier struct {
	LocalStart record.Offset `json:"local_start"`
	LocalBytes int64         `json:"local_bytes"` // at the leader
	// UploadedEnd is -1 until the leader has read the bucket. Then the next two are 0, and the backlog may be too high.
	UploadedEnd record.Offset `json:"uploaded_end"`
	RemoteBytes int64         `json:"remote_bytes"`
	Objects     int           `json:"objects"`

	BacklogBytes   int64  `json:"backlog_bytes"`      // of the closed segments that wait for their upload
	BacklogSeconds int64  `json:"backlog_seconds"`    // how long the oldest of them has waited at this leader
	Attached       bool   `json:"attached,omitempty"` // the topic is read-only
	Error          string `json:"error,omitempty"`
}

// Cleaning is the state of the cleaner for a partition. With several replicas, it is that of the one furthest behind.
type Cleaning struct {
	State      string `json:"state"`               // idle, waiting, running or failed
	DirtyBytes int64  `json:"dirty_bytes"`         // wait for a pass
	LastPass   string `json:"last_pass,omitempty"` // its end, in RFC 3339
	Error      string `json:"error,omitempty"`
	// Postponed is true while the cleaner skips records because their message ids still count.
	Postponed bool `json:"postponed,omitempty"`
	// Unanswered counts the replicas whose brokers have not answered. The other fields do not cover them.
	Unanswered int `json:"unanswered,omitempty"`
}

// The states of Cleaning.
const (
	CleaningIdle    = "idle"
	CleaningWaiting = "waiting" // for a pass that was requested
	CleaningRunning = "running"
	CleaningFailed  = "failed"
)

// Extent describes the log of a partition. METADATA omits it.
type Extent struct {
	Start         record.Offset `json:"log_start"`
	HighWatermark record.Offset `json:"high_watermark"`
	End           record.Offset `json:"log_end"`
	Bytes         int64         `json:"bytes"`
	Segments      int           `json:"segments"`
	// Hidden counts the transaction markers and aborted records between Start and HighWatermark.
	Hidden int64 `json:"hidden,omitempty"`
	// Delayed counts the offsets from HighWatermark on that are stored, but wait for an open transaction.
	Delayed int64 `json:"delayed,omitempty"`
}

// Metadata lists brokers, topics and their partitions.
type Metadata struct {
	Cluster string   `json:"cluster"`
	Brokers []Broker `json:"brokers"`
	Topics  []any    `json:"topics"` // each a Topic or a MissingTopic
	// Unreachable has the ids of the Brokers to which the answering broker has no connection.
	Unreachable []int32 `json:"unreachable,omitempty"`
}

// Broker is a broker and the address at which clients reach it.
type Broker struct {
	ID   int32  `json:"id"`
	Host string `json:"host"`
	Port int    `json:"port"`
	Rack string `json:"rack,omitempty"` // only in Metadata; a ClusterBroker has its own field
}

// MissingTopic describes a requested topic that does not exist.
type MissingTopic struct {
	Name  string       `json:"name"`
	Error errcode.Code `json:"error"`
}

// Offsets holds the offsets of one position in partitions of a topic.
type Offsets struct {
	Topic      string   `json:"topic"`
	Partitions []Offset `json:"partitions"`
}

// Offset is a position in one partition. Unknown offsets are -1.
type Offset struct {
	Partition     partition.ID     `json:"partition"`
	Offset        record.Offset    `json:"offset"`
	Timestamp     *timestamp.Milli `json:"timestamp"` // time of the record at the offset; null if there is no record yet
	LogStart      record.Offset    `json:"log_start"`
	HighWatermark record.Offset    `json:"high_watermark"`
	Error         errcode.Code     `json:"error,omitempty"`
	// Hidden counts the transaction markers and aborted records from LogStart up to Offset, as far as HighWatermark.
	Hidden int64 `json:"hidden,omitempty"`
	// Delayed counts the offsets from HighWatermark on that wait for an open transaction.
	Delayed int64 `json:"delayed,omitempty"`
	// Truncations is nil unless offsets of the partition may have been reused.
	Truncations *Truncations `json:"truncations,omitempty"`
}

// Located has the partitions of the keys of a LOCATE, in their order.
type Located struct {
	Plan       int64          `json:"plan"` // its version
	Partitions []partition.ID `json:"partitions"`
}
