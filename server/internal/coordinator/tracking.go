package coordinator

import (
	"context"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// progress is how a group tracks what it has finished: offsetProgress or recordProgress. See Group.chooseProgress.
type progress interface {
	// restoreLocked takes the progress of an earlier term, after the state machine has got the positions.
	restoreLocked(positions []group.StoredPosition, from *entry.State)
	// resumeLocked compares a restored position with its log, which may have lost records.
	resumeLocked(at group.Partition, log *commitlog.Partition)
	// recordsLocked returns a partition whose single records are part of the progress, or nil.
	recordsLocked(at group.Partition) *sharedPartition
	// exportLocked adds the acknowledgements of a partition to its position in a backup.
	exportLocked(p *sharedPartition, e entry.Position) entry.Position
	// importLocked takes the progress of a backup, whose members have read patterns.
	importLocked(positions []group.StoredPosition, from *entry.State, patterns []string)
	// saveInFlightLocked stores the deliveries in flight. If it returns true, stored gets the outcome and must have room.
	saveInFlightLocked(stored chan<- *errcode.Error) bool
	// prepareFilter precedes a change of the group's filter. Call resume afterwards, also after an error.
	prepareFilter(ctx context.Context, patterns []string) (resume func(), _ *errcode.Error)
	// storeRedriven precedes the deletion of the group, so that a new group of its name does not redrive finished letters.
	storeRedriven(ctx context.Context) error
}

// offsetProgress is the progress for share=partitions: one committed offset for each partition.
type offsetProgress struct{ topics *topicSet }

func (op offsetProgress) restoreLocked(_ []group.StoredPosition, from *entry.State) {
	if from.Lost > 0 || len(from.Delays) > 0 { // the group has had queue subscriptions
		s := op.topics.group.effects.ensureSenderLocked()
		s.counts.lost = from.Lost
		s.delays = from.Delays
	}
	if len(from.Topics) > 0 {
		op.topics.restorePatternsLocked(from.Topics)
	}
}

func (op offsetProgress) resumeLocked(at group.Partition, log *commitlog.Partition) {
	op.topics.positions.checkRestoredLocked(at, log)
}

func (offsetProgress) recordsLocked(group.Partition) *sharedPartition { return nil }

func (offsetProgress) exportLocked(p *sharedPartition, e entry.Position) entry.Position {
	next, _ := p.reportedLocked()
	e.Next = min(e.Next, next)
	return e
}

func (op offsetProgress) importLocked(_ []group.StoredPosition, _ *entry.State, patterns []string) {
	if len(op.topics.patterns) == 0 && len(patterns) > 0 {
		op.topics.patterns = map[string][]string{"": patterns}
	}
}

func (offsetProgress) saveInFlightLocked(chan<- *errcode.Error) bool { return false }

func (offsetProgress) prepareFilter(context.Context, []string) (resume func(), _ *errcode.Error) {
	return func() {}, nil
}

func (offsetProgress) storeRedriven(context.Context) error { return nil }

// recordProgress is the progress for share=records. It also has the state of each record after the committed offset.
type recordProgress struct{ sender *sender }

func (rp recordProgress) restoreLocked(positions []group.StoredPosition, from *entry.State) {
	rp.sender.restore(positions, from)
}

func (rp recordProgress) resumeLocked(at group.Partition, log *commitlog.Partition) {
	if p := rp.recordsLocked(at); p != nil && p.log == nil {
		rp.sender.openLocked(p, log)
	}
}

func (rp recordProgress) recordsLocked(at group.Partition) *sharedPartition {
	return rp.sender.partitionLocked(at)
}

func (recordProgress) exportLocked(p *sharedPartition, e entry.Position) entry.Position {
	next, done := p.reportedLocked()
	e.Next = next
	e.Done = entry.AppendRanges(nil, done, next)
	e.Copies = entry.CopiesOf(p.reportedCopiesLocked())
	e.Tried = entry.RetriesOf(p.records.Retries())
	return e
}

func (rp recordProgress) saveInFlightLocked(stored chan<- *errcode.Error) bool {
	hasChanged := rp.sender.countInFlightLocked()
	if hasChanged {
		rp.sender.saveLocked(func(err *errcode.Error) { stored <- err })
	}
	return hasChanged
}
