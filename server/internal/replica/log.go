package replica

import (
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// logState is the state of the log. Invariant: start <= highWatermark <= synced <= written <= next.
type logState struct {
	start         record.Offset // of the first record
	highWatermark record.Offset
	synced        record.Offset
	written       record.Offset
	next          record.Offset // the end, with the records that the caller has still to append
	epochs        epochs        // of the records below next
}

func (l *logState) truncate(next record.Offset) {
	l.next, l.written, l.synced = next, min(l.written, next), min(l.synced, next)
	l.epochs = l.epochs.truncate(next)
}

// append has the caller append records of one epoch.
func (r *Replica) append(epoch record.Epoch, next record.Offset) {
	r.log.epochs = r.log.epochs.add(epoch, r.log.next)
	r.emit(Append{First: r.log.next, Next: next, Epoch: epoch})
	r.log.next = next
}

// Appended reports that the records below an offset are written.
type Appended struct{ Next record.Offset }

func (e Appended) apply(r *Replica, _ time.Time) error {
	r.log.written = min(max(r.log.written, e.Next), r.log.next)
	r.fetchNext()
	return nil
}

// NotAppended reports that no Append since the last Appended has written any records, for example because the disk is full. A
// follower tries again with the next Tick.
type NotAppended struct{}

func (NotAppended) apply(r *Replica, _ time.Time) error {
	r.log.truncate(r.log.written)
	r.leading.start = min(r.leading.start, r.log.next)
	return nil
}

// Synced reports that the records below an offset are as durable as the topic's settings require.
type Synced struct{ Next record.Offset }

func (e Synced) apply(r *Replica, now time.Time) error {
	if e.Next <= r.log.synced {
		return nil
	}
	r.log.synced = min(e.Next, r.log.written)
	r.answerSynced(now)
	r.advance(now)
	r.fetchNext()
	return nil
}

// Trimmed reports that the records below an offset were deleted. The caller deletes only committed records.
type Trimmed struct{ Start record.Offset }

func (e Trimmed) apply(r *Replica, _ time.Time) error {
	r.log.start = min(max(r.log.start, e.Start), r.log.highWatermark)
	return nil
}

// Restarted reports that the log is empty and begins at an offset, because a bucket has the committed records below it. The
// replica is about to lead, or leads without publishers.
type Restarted struct{ Start record.Offset }

func (e Restarted) apply(r *Replica, _ time.Time) error {
	r.log = emptyLog(e.Start)
	r.emit(MoveHighWatermark{e.Start})
	return nil
}

func emptyLog(start record.Offset) logState {
	return logState{start: start, highWatermark: start, synced: start, written: start, next: start}
}

// EpochStored reports that an epoch is durable.
type EpochStored struct{ Epoch record.Epoch }

func (e EpochStored) apply(r *Replica, _ time.Time) error {
	if e.Epoch == r.epoch {
		r.epochStored = true
		r.fetchNext()
	}
	return nil
}

// Closed reports that the log cannot be used any more, because a write or sync has failed, or that the broker's registration has
// ended. To continue, the caller opens the log again, registers if necessary, and calls New.
type Closed struct{}

func (Closed) apply(r *Replica, _ time.Time) error {
	if r.role == leader {
		r.emit(Abandon{})
		if len(r.assignment.InSync) > 1 {
			r.emit(Resign{})
		}
	}
	r.role = closed
	return nil
}
