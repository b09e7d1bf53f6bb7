package answer

import "time"

// Activity describes what the brokers store and write.
type Activity struct {
	Topics   map[string]TopicActivity `json:"topics"`
	Brokers  []BrokerActivity         `json:"brokers"`  // that have answered
	Replicas []ReplicaLag             `json:"replicas"` // that lack records of their leader
}

// TopicActivity has the sums of a topic's open partitions, each counted at its leader.
type TopicActivity struct {
	Records int64   `json:"records"` // below the high watermarks
	Bytes   int64   `json:"bytes"`   // of one copy
	Rate    float64 `json:"rate"`    // records per second in the last step of the History

	IsEstimate bool `json:"estimate,omitempty"` // Records includes records that compaction has removed

	WrittenRecords int64 `json:"written_records"` // since the start of the brokers
	WrittenBytes   int64 `json:"written_bytes"`
}

// BrokerActivity describes one broker.
type BrokerActivity struct {
	ID       int32 `json:"id"`
	DiskFree int64 `json:"disk_free"` // bytes
	DiskSize int64 `json:"disk_size"` // 0: unknown
	Stored   int64 `json:"stored"`    // bytes of its open replicas
	Damaged  int   `json:"damaged"`   // replicas that could not be repaired
	Changes
}

// Changes counts the elections, ISR changes and moves since a broker's start. Only a partition's leader counts them.
type Changes struct {
	Elections        int64 `json:"elections"` // that it has won
	UncleanElections int64 `json:"unclean_elections"`
	ISRShrinks       int64 `json:"isr_shrinks"`
	ISRExpansions    int64 `json:"isr_expansions"`
	Moves            int64 `json:"moves"` // that have ended
}

// ReplicaLag is the number of its leader's records that a follower lacks.
type ReplicaLag struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Broker    int32  `json:"broker"` // the follower
	Lag       int64  `json:"lag"`
}

// History has one point for each step of at most an hour, oldest first.
type History struct {
	Points []Point `json:"points"`
	// Incomplete means that a broker has not answered, has started within that time, or was at its limit of series.
	Incomplete bool `json:"incomplete,omitempty"`
}

// Point describes the step that ends at Time.
type Point struct {
	Time    time.Time `json:"time"`
	Records float64   `json:"records"` // written per second
	Bytes   float64   `json:"bytes"`   // written per second
	Lag     int64     `json:"lag"`     // records

	LagUnknown bool `json:"lag_unknown,omitempty"` // Lag lacks some partitions
}

// Connections lists the clients of all brokers, by broker and id.
type Connections struct {
	Connections []Connection `json:"connections"`
	Unanswered  []int32      `json:"unanswered,omitempty"` // brokers whose clients are missing
}

// Connection describes the connection of a client.
type Connection struct {
	Broker        int32     `json:"broker"`
	ID            uint64    `json:"id"`
	Address       string    `json:"address"`
	User          string    `json:"user,omitempty"`
	Identity      string    `json:"identity,omitempty"` // PROVIDER:sub=SUBJECT, after a login through a provider
	Protocol      string    `json:"protocol,omitempty"` // "kafka"; empty: the text protocol
	Name          string    `json:"name,omitempty"`     // from CONNECT, as the next two
	Lang          string    `json:"lang,omitempty"`
	Version       string    `json:"version,omitempty"`
	Start         time.Time `json:"start"`
	IdleSeconds   float64   `json:"idle_seconds"` // since its last input
	Subscriptions int       `json:"subscriptions"`
	PendingBytes  int       `json:"pending_bytes"` // that wait to be sent to it
	BytesIn       int64     `json:"bytes_in"`
	BytesOut      int64     `json:"bytes_out"`
}

// Finding is the result of one of doctor's checks.
type Finding struct {
	Check string `json:"check"`
	State string `json:"state"`
	What  string `json:"what"`
	Fix   string `json:"fix,omitempty"`
	Group string `json:"-"` // the consumer group that it is about, if any

	IsForbidden bool         `json:"-"` // the check was left out, because the user lacks a permission
	Transaction *Transaction `json:"-"` // the transaction that it is about, if any
}

// The states of a Finding.
const (
	FindingOK   = "ok"
	FindingNote = "note" // nothing is wrong, as far as can be seen
	FindingWarn = "warn"
	FindingFail = "fail"
)
