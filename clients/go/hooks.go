package trunkline

import (
	"time"
)

// Hooks are functions that the client calls at certain events, unless they are nil. They run on the client's
// goroutines, so they must not block or call the client. Several may run at the same time.
type Hooks struct {
	// Connected is called after each new connection.
	Connected func(Connected)
	// Disconnected is called after a connection has ended, unless this client closed it.
	Disconnected func(Disconnected)
	// Refused is called if a limit of a server, a failure of TLS, a failing token function or an outage of the server's auth
	// plugin prevents a connection, and the client keeps trying. It is called once for each series of attempts.
	Refused func(error)
	// Produced is called when a batch of a Producer has its outcome.
	Produced func(Produced)
	// Retried is called before a Producer sends a batch again.
	Retried func(Retried)
	// Fetched is called when a Consumer has received records.
	Fetched func(Fetched)
}

// Connected describes a new connection.
type Connected struct {
	Purpose string // "client", "producer", "consumer", "group", or "subscription to …"
	Address string
	Tries   int // number of attempts; 1 if the first was successful
}

// Disconnected describes a connection that has ended.
type Disconnected struct {
	Purpose string
	Address string
	Err     error
}

// Produced describes a batch whose outcome is known.
type Produced struct {
	Topic     string
	Partition PartitionID // -1: the server chose the partition of each record
	Records   int
	Bytes     int // size as sent, possibly compressed
	Plain     int // size before compression
	Tries     int
	Took      time.Duration // from the first attempt to the outcome
	Err       error         // nil: all records were written; otherwise the first error
}

// Retried describes a batch that will be sent again.
type Retried struct {
	Topic     string
	Partition PartitionID
	Records   int
	Unknown   bool // its records may be in the log already; without idempotence they may be stored twice
	Err       error
	// Idempotent is true if the server will recognize the batch, and store it only once.
	Idempotent bool
}

// Fetched describes records that a Consumer has received.
type Fetched struct {
	Topic         string
	Partition     PartitionID
	Records       int
	Bytes         int // size as received, possibly compressed
	HighWatermark Offset
}
