package dedup

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/derived"
)

// Options configure a Tracker.
type Options struct {
	derived.Files
	Evicted *derived.Evicted     // may be nil
	Window  func() time.Duration // returns how long ids are remembered; 0: not at all
	Timeout time.Duration        // longest wait for the state
	// Imports returns a map with the producer ids of the topic's imports. May be nil.
	Imports func() map[int64][]sequence.Position
	// InTransaction reports whether a producer has an open transaction. May be nil.
	InTransaction func(id int64) bool
}

// Tracker keeps the State of one replica up to date. It rebuilds the state in the background when it is first needed,
// so that a start does not wait for this.
//
// IsReady, HoldsIDs, Await, Drop, Stop, IsDue and the methods for trimmed records are safe for concurrent use. The other methods and the State belong to the
// owner: the goroutine that may change the log at that time.
type Tracker struct {
	opt       Options
	state     derived.Keeper[State]
	due       atomic.Int64  // when Expire has something to do, in Unix nanoseconds; 0: never
	noIDs     atomic.Bool   // there is a state, and it has no ids
	idsFrom   atomic.Int64  // no record below this offset has an id within the window
	trimMu    chan struct{} // held while the ids of trimmed records are written or used
	untracked int64         // bytes appended without a state; used by the owner
	positions trimmedMarks

	// KeepIDs has saved the ids below this offset. It is a pointer, so that KeepIDs also notices a reset from 0 to 0.
	idsKept atomic.Pointer[record.Offset]
}

// New returns a Tracker without a state.
func New(o Options) *Tracker {
	t := &Tracker{opt: o, trimMu: make(chan struct{}, 1)}
	t.state.Changed = t.stateChanged
	t.idsKept.Store(new(record.Offset))
	return t
}

// IsReady reports whether there is a state.
func (t *Tracker) IsReady() bool { return t.state.Load() != nil }

// HoldsIDs reports whether there is a state, and it has ids.
func (t *Tracker) HoldsIDs() bool { return t.IsReady() && !t.noIDs.Load() }

// Await returns when there is a state. It fails after the timeout, or when stop is closed. The rebuild continues then.
func (t *Tracker) Await(l Log, stop <-chan struct{}) error {
	return t.state.Await(t.builder(l), t.opt.Timeout, stop)
}

func (t *Tracker) builder(l Log) derived.Build[State] {
	return func(ctx context.Context, report derived.Report[State]) { report(t.read(ctx, l)) }
}

// read builds a state from the newest snapshot and the log after it.
func (t *Tracker) read(ctx context.Context, l Log) (*State, error) {
	if err := t.lockTrimmed(ctx); err != nil {
		return nil, err
	}
	defer t.unlockTrimmed()
	for attempt := 1; ; attempt++ {
		// Only the trims that were past KeepIDs can move the start. Without a window, KeepIDs holds no trim back.
		isLast := t.opt.Window() == 0 && attempt > 1
		start := l.Stats().LogStart
		if s, err := t.readOnce(ctx, l); err != nil || isLast || l.Stats().LogStart == start {
			return s, err
		}
	}
}

func (t *Tracker) readOnce(ctx context.Context, l Log) (*State, error) {
	if down := l.Stats().Down; down != nil { // then the log seems to be empty
		return nil, down
	}
	s, err := t.restore(ctx, l)
	if err != nil {
		return nil, err
	}
	if window := t.opt.Window(); s == nil || !s.setWindow(window) {
		s = withoutSnapshot(ctx, l, window)
		if t.hasImports() { // their last batches may be anywhere
			s.end = l.Stats().LogStart
		}
		if err := t.addEvicted(s); err != nil {
			return nil, err
		}
		now := time.Now()
		for _, e := range t.readTrimmed(0, max(s.end, l.Stats().LogStart)) {
			s.IDs.Add(e.id, e.offset, e.timeAtMost(now))
		}
	}
	s.IDs.Rewind(time.Now())
	s.unread = t.readTrimmed(s.end, l.End())
	s.Producers.Pinned = t.isPinned
	if err := s.catchUp(ctx, l); err != nil {
		return nil, err
	}
	err = s.catchUp(ctx, l) // the batches appended meanwhile, so that few are left for the owner
	if err != nil {
		return nil, err
	}
	return s, t.addTrimmedMarks(s)
}

func (t *Tracker) isPinned(id int64) bool {
	if sequence.IsImport(id) {
		return t.isImport(id)
	}
	return t.opt.InTransaction != nil && t.opt.InTransaction(id)
}

// Drop discards the state. Call it after the log was cut, or may have been.
//
// Removing only the truncated batches was rejected, because they have displaced earlier batches of their producers.
func (t *Tracker) Drop() { t.state.Drop() }

// stateChanged updates the fields that describe the state to other goroutines. s is nil after Drop.
func (t *Tracker) stateChanged(s *State) {
	if s != nil {
		t.noteDue(s)
		return
	}
	t.positions.reserved.Store(false)
	t.noIDs.Store(false)
	t.idsFrom.Store(0)
	t.idsKept.Store(new(record.Offset))
	t.due.Store(0)
}

// usable returns the state, or nil if there is none for a log with this end.
func (t *Tracker) usable(end record.Offset) *State {
	s := t.state.Load()
	if s != nil && (s.end > end || !s.setWindow(t.opt.Window())) {
		t.Drop()
		return nil
	}
	return s
}

// Current returns the state at the end of the log. It waits as Await does.
func (t *Tracker) Current(l Log) (*State, error) {
	for {
		if s := t.usable(l.End()); s != nil {
			return s, t.adopt(s, l)
		}
		if err := t.Await(l, nil); err != nil {
			return nil, err
		}
	}
}

// adopt adds the batches that were appended after the rebuild had read the log.
func (t *Tracker) adopt(s *State, l Log) error {
	s.adopted = true
	if s.end == l.End() {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), t.opt.Timeout)
	defer cancel()
	err := t.catchUp(ctx, s, l)
	if err == nil { // some may be trimmed already
		err = t.addTrimmedMarks(s)
	}
	if err != nil {
		t.Drop()
	}
	return err
}

// After a snapshot above smallBytes, the next one waits until the log has grown by growthMin times its size.
// Otherwise millions of ids would cost more writes than their records.
const smallBytes, growthMin = 64 << 10, 8

// Appended adds the batches that were just appended to l. rolled is true if they begin a new segment.
func (t *Tracker) Appended(l Log, batches []byte, from Origin, rolled bool) {
	t.reserveMarks()
	s := t.usable(l.End())
	switch {
	case s == nil: // a follower needs the state to take over quickly, and every replica needs it for snapshots
		t.untracked += int64(len(batches))
		if due := t.opt.Dir.Path != "" && (rolled || t.untracked >= derived.UnsavedBytesMax); due || from != Written {
			t.state.Start(t.builder(l), due)
			t.untracked = 0
		}
		return
	case s.end == record.Batch(batches).BaseOffset() && (s.adopted || from != Written):
		for now := time.Now(); len(batches) > 0; {
			size := record.Batch(batches).Size()
			s.apply(batches[:size], from, now)
			batches = batches[size:]
		}
	case t.adopt(s, l) != nil:
		return
	}
	t.noteDue(s)
	if (rolled || s.files.UnsavedBytes >= derived.UnsavedBytesMax) &&
		(s.files.SavedBytes <= smallBytes || s.files.UnsavedBytes >= growthMin*s.files.SavedBytes) {
		t.save(s)
	}
}

// Save writes a snapshot if the log has grown since the last one.
func (t *Tracker) Save() {
	if s := t.state.Load(); s != nil {
		t.save(s)
	}
}

// IsDue reports whether Expire has something to do.
func (t *Tracker) IsDue() bool {
	due := t.due.Load()
	return due != 0 && time.Now().UnixNano() >= due
}

// Expire frees the memory of old ids and producers.
func (t *Tracker) Expire() {
	s, now := t.state.Load(), time.Now()
	if s == nil {
		t.due.Store(0)
		return
	}
	s.setWindow(t.opt.Window()) // usable handles a failure
	s.IDs.Expire(now)
	s.tableMu.Lock()
	s.Producers.Expire(now)
	s.tableMu.Unlock()
	t.noteDue(s)
}

func (t *Tracker) noteDue(s *State) {
	due := int64(0)
	for _, at := range []time.Time{s.IDs.Due(), s.Producers.Due()} {
		if !at.IsZero() && (due == 0 || at.UnixNano() < due) {
			due = at.UnixNano()
		}
	}
	t.due.Store(due)
	t.noIDs.Store(s.IDs.Due().IsZero())
	if t.noIDs.Load() {
		t.idsFrom.Store(int64(s.end))
	} else if floor := int64(s.IDs.Floor()); floor > t.idsFrom.Load() {
		t.idsFrom.Store(floor)
	}
}

// Stop ends all rebuilds and waits for them. An existing state remains usable.
func (t *Tracker) Stop() { t.state.Stop() }
