package commitlog

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// Errors of Partition.LocalReplica.
var (
	ErrNoReplica    = errors.New("this broker has no open replica of the partition")
	ErrNotCleanable = errors.New("the log cannot be cleaned")
)

// rewritable is a log whose sealed segments can be replaced. Package logdir describes the methods.
type rewritable interface {
	ReplicaLog
	Compacts() bool
	BorrowReserve(ctx context.Context) error
	DiscardJournal() error
	Segments() []logdir.SegmentInfo
	Replace(ctx context.Context, base, next record.Offset, write func(io.Writer) error) error
}

var _ rewritable = lent{}

// LocalReplica is the log of this broker's replica, for one pass of the cleaner. The broker may be the leader or a follower.
// When the log was cut, fetched again or repaired, the methods return logio.ErrMoved, and the pass must end.
type LocalReplica struct {
	// Progress is that at the time of Partition.LocalReplica.
	Progress Progress
	// Limit is the end of the committed, decided and durable records. Later ones must neither be removed nor replace others.
	Limit record.Offset
	// Committed is like Limit, but includes undecided records, and the markers for those below Limit.
	Committed record.Offset
	// PurgeLimit is the lowest Progress.Cleaned of all replicas. Tombstones from there on must stay.
	PurgeLimit record.Offset

	part    *Partition
	log     rewritable
	era     uint64
	replica *Replica // nil: there is no other one
}

// LocalReplica returns the log of this broker's replica as it is now.
func (p *Partition) LocalReplica() (*LocalReplica, error) {
	o := &LocalReplica{part: p, era: p.cleaning.era.Load()}
	l, own, committed := p.inFlight.ownLog()
	o.replica = own
	if l == nil || p.queue.closedBy() != nil {
		return nil, ErrNoReplica
	}
	var ok bool
	o.log, ok = l.(rewritable)
	if !ok || !o.log.Compacts() {
		return nil, fmt.Errorf("%w: its store cannot replace segments", ErrNotCleanable)
	}
	var err error
	o.Progress, err = p.Progress()
	if err != nil {
		return nil, err
	}
	o.Committed = min(committed, l.Durable())
	o.Limit = o.Committed
	if p.UsesTransactions() {
		stable, _, _ := p.txns.tracker.Commit(committed) // 0 while the log is being read
		o.Limit = min(o.Limit, max(stable, l.LogStart()))
	}
	o.PurgeLimit = o.Progress.Cleaned
	if o.replica != nil {
		o.PurgeLimit = min(o.PurgeLimit, o.replica.PurgeLimit())
	}
	return o, nil
}

// ownLog returns the log of this broker, or nil, and its high watermark. The Replica is nil if there are no other replicas.
func (f *inFlight) ownLog() (Log, *Replica, record.Offset) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if r := f.replica; r != nil && r.driver != nil && !r.machine.IsClosed() {
		return r.log, r, r.machine.HighWatermark()
	}
	if r := f.route.Load(); r.role == roleLeading && !r.isReplicated() {
		return r.log, nil, f.watermark.load()
	}
	return nil, nil, 0
}

// ownCommitted returns the high watermark of this broker's log, or 0 if it has none.
func (f *inFlight) ownCommitted() record.Offset {
	_, _, committed := f.ownLog()
	return committed
}

// Log returns the log for reading. A reader of a replaced segment gets logio.ErrMoved.
func (o *LocalReplica) Log() Log { return o.log }

// Segments returns all segments. The last is the active one. There are none while the log is offline.
func (o *LocalReplica) Segments() []logdir.SegmentInfo { return o.log.Segments() }

// Roll seals the active segment, unless it is empty.
func (o *LocalReplica) Roll(ctx context.Context) error {
	o.part.writeMu.Lock()
	defer o.part.writeMu.Unlock()
	if err := o.check(); err != nil {
		return err
	}
	return o.part.disk.write(func() error {
		o.part.derived.beforeRoll()
		return o.log.Roll(ctx)
	})
}

// SaveIDs saves the message ids of the records from an offset to Limit, so that these records can be removed.
func (o *LocalReplica) SaveIDs(ctx context.Context, from record.Offset) error {
	return o.part.derived.producers.SaveIDs(ctx, scanner{o.log}, from, o.Limit)
}

// BorrowReserve makes the store release the space that it keeps for a full disk.
func (o *LocalReplica) BorrowReserve(ctx context.Context) error { return o.log.BorrowReserve(ctx) }

// DiscardJournal deletes the journal, which may have copies of records that the log no longer has.
func (o *LocalReplica) DiscardJournal() error { return o.log.DiscardJournal() }

func (o *LocalReplica) check() error {
	closed := o.part.queue.closedBy() != nil
	if o.replica != nil {
		o.replica.Inspect(func(m *replica.Replica) { closed = closed || m.IsClosed() })
	}
	if closed || o.part.cleaning.era.Load() != o.era {
		return logio.ErrMoved
	}
	return nil
}

// Begin stores that records will be removed because of later ones below reach, and tombstones below purged. Call it
// before the first Replace of a pass.
func (o *LocalReplica) Begin(reach, purged record.Offset) error {
	if reach > o.Limit || purged > o.PurgeLimit {
		return fmt.Errorf("cleaning up to %d and purging up to %d exceeds the limits %d and %d", reach, purged, o.Limit, o.PurgeLimit)
	}
	if o.part.UsesTransactions() { // batches change because of their markers
		reach = max(reach, o.Committed)
	}
	return o.part.cleaning.change(func(p *Progress) (bool, error) {
		changed := reach > p.Reach || purged > p.Purged
		if p.Reach == 0 {
			p.First = o.Limit
		}
		p.Reach = max(p.Reach, reach)
		p.Purged = max(p.Purged, purged)
		return changed, o.check()
	})
}

// Replace durably replaces the adjacent sealed segments with the offsets [base, next) by one segment. Each Write passes
// whole batches in the order of their offsets. Offsets that they leave out get empty batches. On a full disk the error
// is a *logio.FullError, and the log is unchanged.
func (o *LocalReplica) Replace(ctx context.Context, base, next record.Offset, write func(io.Writer) error) error {
	var rewritten *hiddenWriter
	err := o.log.Replace(ctx, base, next, func(w io.Writer) error {
		if err := o.check(); err != nil {
			return err
		}
		rewritten = o.newHiddenWriter(w, base)
		if rewritten != nil {
			w = rewritten
		}
		return write(w)
	})
	hidesDropped := rewritten != nil && !o.part.IsTiered() // a tiered segment drops its evicted records, which readers still get
	if err == nil && hidesDropped && o.check() == nil {
		rewritten.skipTo(next)
		o.part.txns.tracker.Hide(rewritten.dropped)
		o.part.txns.show()
	}
	return err
}

// Finish stores the result of a pass that has rewritten all segments below cleaned.
func (o *LocalReplica) Finish(cleaned record.Offset, passes []Pass) error {
	return o.part.cleaning.change(func(p *Progress) (bool, error) {
		p.Cleaned = cleaned
		p.Passes = passes
		return true, o.check()
	})
}

// Repair replaces a sealed segment by one in which the damaged batches from an offset on are those of another log. write
// passes all batches, as for Replace, and then describes that log.
func (o *LocalReplica) Repair(ctx context.Context, at record.Offset, write func(io.Writer) (Origin, error)) error {
	base, next := o.log.SegmentOf(at)
	return o.Replace(ctx, base, next, func(w io.Writer) error {
		from, err := write(w)
		if err != nil {
			return err
		}
		o.part.cleaning.era.Add(1) // a pass may have counted on the records of the old segment
		return o.part.cleaning.applyRule(func(p Progress) (Progress, error) { return p.repairing(from, max(base, o.log.LogStart())) })
	})
}

// Producers returns the batches that the log remembers of each idempotent producer, and its end at that moment.
func (o *LocalReplica) Producers(ctx context.Context) (map[int64]sequence.Remembered, record.Offset, error) {
	p := o.part
	if err := p.derived.producers.Await(scanner{o.log}, ctx.Done()); err != nil { // first, so that the writer does not wait for it
		return nil, 0, err
	}
	p.writeMu.Lock()
	defer p.writeMu.Unlock()
	if err := o.check(); err != nil {
		return nil, 0, err
	}
	state, err := p.derived.producers.Current(scanner{o.log})
	if err != nil {
		return nil, 0, err
	}
	p.derived.producers.Expire()
	return state.Producers.Remembered(), o.log.End(), nil
}

// HoldsIDs reports whether the log remembers message ids. Before the first call of Producers, it may miss them.
func (o *LocalReplica) HoldsIDs() bool { return o.part.derived.producers.HoldsIDs() }

// Continues reports whether the log has only grown since an earlier LocalReplica.
func (o *LocalReplica) Continues(earlier *LocalReplica) bool {
	return o.era == earlier.era && o.log == earlier.log
}
