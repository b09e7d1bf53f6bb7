package logdir

import (
	"context"
	"fmt"
	"math"
	"sort"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// EpochStart is the first offset of a leader epoch.
type EpochStart = storage.EpochStart

// Age says how long ago the first and the last record of a segment were written.
type Age = storage.Age

// epochState holds the leader epochs of a log. Guarded by Log.mu.
type epochState struct {
	current    record.Epoch    // epoch of new batches
	checkpoint kafkalog.Epochs // copy of the store's checkpoint, never changed in place; nil if the store returns none
	// uncertain means that a call to change the store's checkpoint has not succeeded. The next append repeats it,
	// because recovery rejects batches that contradict the checkpoint.
	uncertain bool
}

// load copies the checkpoint from a store's answer.
func (e *epochState) load(starts []EpochStart) {
	e.checkpoint = nil
	for _, s := range starts {
		e.checkpoint = append(e.checkpoint, kafkalog.EpochEntry(s))
		e.current = s.Epoch
	}
}

// replicator returns p's calls for replicas.
func (d *Dir) replicator(p *Plugin) (storage.Replicator, error) {
	store, ok := p.Store.(storage.Replicator)
	if !ok || !d.Description().Replicated {
		return nil, logio.ErrNotReplicated
	}
	return store, nil
}

// Epochs returns the leader epochs that have records in the log, in ascending order. The first one starts at the log
// start. Epochs reads no file and does not call the plugin.
func (l *Log) Epochs(context.Context) ([]EpochStart, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.refusalLocked(); err != nil {
		return nil, err
	}
	if l.epochs.checkpoint == nil {
		return nil, logio.ErrNotReplicated
	}
	if l.start.offset == l.confirmed {
		return nil, nil
	}
	var starts []EpochStart
	for _, e := range l.epochs.checkpoint.ClipEnd(l.confirmed) {
		if e.Start <= l.start.offset || len(starts) == 0 { // an adopted log can begin with a gap
			starts = starts[:0]
			e.Start = l.start.offset
		}
		starts = append(starts, EpochStart(e))
	}
	return starts, nil
}

// LostStart reports whether the first segments were missing when the log was opened, see storage.Opened.
func (l *Log) LostStart() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.start.lost
}

// GapsBelow returns the offset below which batches may be missing, see storage.Opened.
func (l *Log) GapsBelow() record.Offset {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.gaps
}

// AgeOf returns the age of the segment that contains off. It is never higher than the true one.
func (l *Log) AgeOf(off record.Offset) Age {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.segments) == 0 || l.segmentAtLocked(off).size == 0 {
		return Age{}
	}
	return l.segmentAtLocked(off).age()
}

// Appended returns how many bytes were appended since Dir.Open.
func (l *Log) Appended() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.use.appended
}

// BeginEpoch durably makes epoch the leader epoch of the records from End on. It may be lower than an epoch without
// records, but not lower than that of the last batch. Only the log's writer may call BeginEpoch. It calls the plugin
// only for a change, and returns ErrNoStore if it finds none until ctx ends.
func (l *Log) BeginEpoch(ctx context.Context, epoch record.Epoch) error {
	for {
		begun, err := l.hasBegun(epoch)
		if begun || err != nil {
			return err
		}
		if err := l.unpark(ctx, ctx); err != nil {
			return err
		}
		if err := l.callOnce(ctx, func(p *Plugin) error { return l.callBegin(ctx, p, epoch) }); err != nil {
			return err
		}
	}
}

// hasBegun reports whether the log accepts batches of epoch. It returns an error if the epoch cannot begin.
func (l *Log) hasBegun(epoch record.Epoch) (bool, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.refusalLocked(); err != nil {
		return false, err
	}
	if epoch == l.epochs.current && !l.epochs.uncertain {
		return true, nil
	}
	if last, _ := l.epochs.checkpoint.EpochFor(l.confirmed - 1); epoch < 0 || epoch < last && l.segments[0].base < l.confirmed {
		return false, fmt.Errorf("%w: leader epoch %d of %s follows a batch of epoch %d", storage.ErrInvalid, epoch, l.part, last)
	}
	return false, l.dir.fenceErr()
}

// callBegin asks p to begin an epoch. After nil the caller must check the result, because p may have been replaced.
func (l *Log) callBegin(ctx context.Context, p *Plugin, epoch record.Epoch) error {
	store, err := l.dir.replicator(p)
	if err != nil {
		return err
	}
	l.mu.Lock()
	if l.state != stateAttached {
		l.mu.Unlock()
		return nil
	}
	req := storage.BeginRequest{Partition: l.part, Instance: l.dir.instance, Lease: l.lease, Epoch: epoch, Next: l.confirmed}
	l.epochs.uncertain = true
	l.mu.Unlock()
	starts, err := store.Begin(context.WithoutCancel(ctx), req) // an abandoned call would end the plugin's process
	l.mu.Lock()
	closed := l.state == stateClosed
	// A successor of p may be opening the log with the previous epoch. Then the answer is no longer valid.
	if err == nil && l.lease == req.Lease && l.dir.isPlugin(p) {
		l.epochs.load(starts)
		l.epochs.uncertain = false
	}
	l.mu.Unlock()
	if err == nil || closed {
		return nil
	}
	return l.callFailed(ctx, p, fmt.Errorf("begin leader epoch %d of %s: %w", epoch, l.part, err))
}

// CutBack durably removes the batch that contains next and all later ones. It begins no leader epoch: the log continues
// in that of its last batch. If the new end is below the log start, the log restarts there. If next is not below End,
// CutBack does nothing. Readers and errors behave as with Truncate.
func (l *Log) CutBack(ctx context.Context, next record.Offset) error {
	if err := l.checkNewEnd(next); err != nil {
		return err
	}
	if s := l.Stats(); s.Down != nil || next >= s.Confirmed {
		return s.Down
	}
	return l.truncate(ctx, next, func() (pendingTruncate, error) {
		end, err := l.batchStart(ctx, next)
		l.mu.Lock()
		defer l.mu.Unlock()
		if end < l.start.offset {
			return pendingTruncate{next: end, restart: true}, err
		}
		last, _ := l.epochs.checkpoint.EpochFor(end - 1)
		return pendingTruncate{next: end, epoch: max(last, 0)}, err
	})
}

// batchStart returns the base offset of the batch that contains off. Below the log start it returns off.
func (l *Log) batchStart(ctx context.Context, off record.Offset) (record.Offset, error) {
	if off < l.LogStart() {
		return off, nil
	}
	r, err := l.NewReader(ctx, off)
	if err != nil {
		return 0, err
	}
	defer r.Idle()
	b, err := r.Next(ctx, l.End())
	switch {
	case err == nil:
		return b.BaseOffset(), nil
	case r.bad != nil && r.at == off: // the batch is damaged, but its start is known
		return off, nil
	}
	return 0, err
}

// Restart durably removes all records and leader epochs. The empty log begins at start, which may be below the old log
// start. A crash leaves the old log or the empty one. After an error the log is unchanged, or empty as soon as it is
// online again. Readers behave as with Truncate.
func (l *Log) Restart(ctx context.Context, start record.Offset) error {
	if err := l.checkNewEnd(start); err != nil {
		return err
	}
	return l.truncate(ctx, start, func() (pendingTruncate, error) { return pendingTruncate{next: start, restart: true}, nil })
}

// endMax limits the end that a leader can give a log, so that offsets cannot overflow.
const endMax = 1 << 61

func (l *Log) checkNewEnd(end record.Offset) error {
	switch {
	case !l.dir.Description().Replicated:
		return logio.ErrNotReplicated
	case end < 0 || end > endMax:
		return fmt.Errorf("truncate %s to %d: %w", l.part, end, storage.ErrOffsetOutOfRange)
	}
	return nil
}

// SegmentOf returns the offsets [base, next) of the segment that contains off, or of the nearest segment. For the active
// segment next is math.MaxInt64. An offline log counts as one active segment with base 0.
func (l *Log) SegmentOf(off record.Offset) (base, next record.Offset) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.segments) == 0 {
		return 0, math.MaxInt64
	}
	s := l.segmentAtLocked(off)
	if s == l.activeLocked() {
		return s.base, math.MaxInt64
	}
	return s.base, s.next
}

// segmentAtLocked returns the segment that contains off, or the nearest one. The log must have segments.
func (l *Log) segmentAtLocked(off record.Offset) *segment {
	i := sort.Search(len(l.segments), func(i int) bool { return l.segments[i].base > off })
	return l.segments[max(0, i-1)]
}
