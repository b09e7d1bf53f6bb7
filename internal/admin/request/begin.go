package request

import "time"

// CommitTimeoutDefault is the Timeout of a BEGIN without one. It is enough for a failover.
const CommitTimeoutDefault = 30 * time.Second

// Begin starts a transaction that its broker stages.
type Begin struct {
	ID      string        // empty: the connection's private id
	After   int32         // serial of the client's previous BEGIN with this id; 0: the client takes the id over
	Timeout time.Duration // counts from the commit
}
