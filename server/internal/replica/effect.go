package replica

import "github.com/trunkline-mq/trunkline/protocol/record"

// Effect is something that the caller of Step must do. Effects on the log are done in the given order, and their results are
// passed to Step in the same order.
type Effect interface{ effect() }

// Append writes the records [First, Next) with a leader epoch. They come from a Publish or from the leader's answer. The caller
// then syncs them, and reports Appended and Synced.
type Append struct {
	First, Next record.Offset
	Epoch       record.Epoch
}

// Truncate removes the records from an offset on. When this is durable, the caller reports Truncated.
type Truncate struct{ Next record.Offset }

// Restart removes all records. The next record gets the offset Start, and the high watermark is there, too. When this is
// durable, the caller reports Truncated.
type Restart struct{ Start record.Offset }

// StoreEpoch makes a leader epoch durable. The caller then reports EpochStored.
type StoreEpoch struct {
	Epoch record.Epoch
	Leads bool // this replica is the leader, and the next records have this epoch
}

// MoveHighWatermark lets readers read the records below an offset.
type MoveHighWatermark struct{ Next record.Offset }

// Answer reports success to the publishers that asked for these acks and whose records are below an offset. With AcksAll it
// includes those that asked for less.
type Answer struct {
	Acks Acks
	Next record.Offset
}

// Abandon answers all other publishers whose records were written, or may have been. The outcome of their requests is
// unknown, because the next leader may have the records.
type Abandon struct{}

// Resign asks the controller to elect a leader in a new epoch, if possible on another broker.
type Resign struct{}

// ChangeInSync asks the metadata store to replace the in-sync set, in one transaction with its conditions. If the set was
// replaced, the caller reports Assigned, and otherwise ChangeRefused. If the outcome is unknown, it reads the metadata until
// it is known.
type ChangeInSync struct {
	Version int64         // the assignment must have this version
	Live    []Incarnation // these must be registered
	InSync  []Incarnation
}

// Fetch asks the leader for records. It also acknowledges that the records below Offset are synced.
type Fetch struct {
	Leader    Incarnation
	Epoch     record.Epoch
	Offset    record.Offset
	LastEpoch record.Epoch // of the record before Offset; -1: the log is empty
}

// SendRecords answers a Fetch with records of [First, Next), or with none. The follower gets them as Received. The caller may
// delay an answer without records until there are some, or until the high watermark moves.
type SendRecords struct {
	To            Incarnation
	First, Next   record.Offset
	HighWatermark record.Offset
}

// SendDivergence answers a Fetch of a follower whose last records are not in the leader's log. The follower gets it as
// Diverged.
type SendDivergence struct {
	To    Incarnation
	Epoch record.Epoch // the largest one in the leader's log that is not above the follower's last epoch
	End   record.Offset
}

// SendStart answers a Fetch of records that the leader has deleted. The follower gets it as OutOfRange.
type SendStart struct {
	To    Incarnation
	Start record.Offset // of the leader's log
}

func (Append) effect()            {}
func (Truncate) effect()          {}
func (Restart) effect()           {}
func (StoreEpoch) effect()        {}
func (MoveHighWatermark) effect() {}
func (Answer) effect()            {}
func (Abandon) effect()           {}
func (Resign) effect()            {}
func (ChangeInSync) effect()      {}
func (Fetch) effect()             {}
func (SendRecords) effect()       {}
func (SendDivergence) effect()    {}
func (SendStart) effect()         {}
