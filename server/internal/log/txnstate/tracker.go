package txnstate

import (
	"context"
	"errors"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/derived"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
)

// Log is the log of a replica, including the records above the high watermark.
type Log interface {
	derived.Log
	// ScanAll calls visit for the batches with records in [from, end). It fails at damaged and deleted ones.
	ScanAll(ctx context.Context, from, end record.Offset, visit func(record.Batch)) error
}

// Options configure a Tracker.
type Options struct {
	derived.Files
	// IsUnused is set if the log has no transaction so far. Then a rebuild reads none of its present records.
	IsUnused bool
	// Writer is held during each change of the log.
	Writer sync.Locker
	// Committed returns a lower bound of the replica's high watermark.
	Committed func() record.Offset
	// Deleted returns the start of the whole log or a lower offset, for this start of the local one. nil: they are the same.
	Deleted func(start record.Offset) record.Offset
	// Evicted has the saved result of LastMarkers. It may be nil.
	Evicted *derived.Evicted
	// Rebuilt is called without locks after each attempt to rebuild the state.
	Rebuilt func(err error)
}

// Tracker keeps the state of one replica up to date. From Start on, it rebuilds a missing state in the background. It is
// safe for concurrent use.
type Tracker struct {
	opt    Options
	floor  atomic.Int64     // no transaction begins below this offset
	files  derived.Rotation // guarded by opt.Writer
	warned time.Time        // of OpenMax; guarded by opt.Writer

	mu        sync.Mutex // only the locks of the Keeper and of a removal.Set are taken under it
	isStarted bool
	log       Log                   // nil: this broker has no replica
	state     derived.Keeper[state] // mu guards the fields of its state
	expireAt  time.Time
	revealed  removal.Range // see Reveal
}

// ErrRebuilding means that the state is not known yet.
var ErrRebuilding = errors.New("the transactions in its log are still being read")

// New returns a Tracker without a log.
func New(o Options) *Tracker {
	if o.Deleted == nil {
		o.Deleted = func(start record.Offset) record.Offset { return start }
	}
	t := &Tracker{opt: o}
	if o.IsUnused {
		t.floor.Store(math.MaxInt64)
	}
	return t
}

// Start begins the tracking. Further calls have no effect.
func (t *Tracker) Start() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.isStarted {
		t.isStarted = true
		t.resetLocked()
	}
}

// Stop ends a rebuild and waits for it. An existing state remains usable.
func (t *Tracker) Stop() { t.state.Stop() }

// Reset discards the state, because the replica has another log, or none, or because its log may have been cut.
func (t *Tracker) Reset(l Log) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.log = l
	t.resetLocked()
}

func (t *Tracker) resetLocked() {
	t.state.Drop()
	if l := t.log; l != nil && t.isStarted {
		t.state.Start(func(ctx context.Context, report derived.Report[state]) { t.rebuild(ctx, l, report) }, false)
	}
}

// inspect calls look with the state and with mu held, or returns why there is no state.
func (t *Tracker) inspect(look func(*state)) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.state.Load()
	if s == nil {
		return ErrRebuilding
	}
	look(s)
	return nil
}

// Expect precedes the append of a transactional batch at an offset, also before Start.
func (t *Tracker) Expect(off record.Offset) {
	for floor := t.floor.Load(); int64(off) < floor; floor = t.floor.Load() {
		t.floor.CompareAndSwap(floor, int64(off))
	}
}

// Appended adds a write group that was just appended. The caller holds Options.Writer.
func (t *Tracker) Appended(g *logio.WriteGroup) {
	now := time.Now()
	_ = t.inspect(func(s *state) { // otherwise the rebuild reads the batches
		if s.End != g.Base {
			t.resetLocked()
			return
		}
		for b := range g.Batches {
			s.apply(b, now)
		}
		clear(s.trial)
	})
	t.files.UnsavedBytes += int64(g.Size())
	if t.isCheckpointDue() {
		t.Save()
	}
}

// expireEvery is the time between two searches for idle producers.
const expireEvery = time.Minute

// logStart returns 0 if there is no state.
func (t *Tracker) logStart() record.Offset {
	var l Log
	if t.inspect(func(*state) { l = t.log }) != nil {
		return 0
	}
	return l.Stats().LogStart
}

// IsDue reports whether Expire has something to do.
func (t *Tracker) IsDue() (due bool) {
	start := t.logStart()
	deleted := t.opt.Deleted(start)
	_ = t.inspect(func(s *state) {
		isTrimmed := start > s.Start || deleted > s.Deleted
		due = isTrimmed || len(s.Ended) > 0 && time.Now().After(t.expireAt)
	})
	return due
}

// Expire frees the memory of deleted records and of idle producers. The caller holds Options.Writer.
func (t *Tracker) Expire() {
	start := t.logStart()
	deleted := t.opt.Deleted(start)
	_ = t.inspect(func(s *state) {
		s.trim(start, deleted)
		if now := time.Now(); now.After(t.expireAt) {
			s.expire(now)
			t.expireAt = now.Add(expireEvery)
		}
	})
}
