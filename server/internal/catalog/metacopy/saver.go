package metacopy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

// Options configure a Saver.
type Options struct {
	Data   *datadir.Dir
	Store  string // names the metadata store in messages, with its address
	Place  string // the store's word for the part of it that a cluster has, such as "chroot"
	Logger *slog.Logger
	// Replaced is called when another process uses a copy of the data directory. It must not block.
	Replaced func()
}

// Saver keeps the copy of one broker up to date. From Begin on it is safe for concurrent use.
type Saver struct {
	opt     Options
	process string          // random id of this process
	cluster catalog.Cluster // as it was at Begin
	key     string          // of the mark
	changed chan struct{}   // one slot; the store may differ from the copy
	urgent  chan struct{}   // one slot; Save is waiting
	// commits has a place for each commit, and advance takes all. Otherwise the new mark would fail the commits in
	// flight, and under many changes the store would spend most of its time on repetitions.
	commits *semaphore.Weighted

	mu      sync.Mutex
	store   metadata.Store   // the client of the newest plugin process, without the guard
	mark    metadata.Version // the store has at least this version
	seen    *Copy            // the newest read that the mark covers
	saved   *Copy            // the one in the directory, or nil
	unsaved error            // why seen is not saved, or nil
	lost    error            // why the store counts as away, or nil
	next    *attempt         // the next update that begins
}

// attempt is an update of the copy.
type attempt struct {
	done chan struct{}
	err  error // set before done is closed
}

// Open reads the copy of a data directory.
func Open(o Options) (*Saver, error) {
	saved, err := load(o.Data)
	if saved != nil && saved.Cluster != o.Data.ClusterID { // the directory has joined another cluster since
		saved = nil
	}
	return &Saver{opt: o, process: datadir.RandomID(), saved: saved, changed: make(chan struct{}, 1), urgent: make(chan struct{}, 1), next: &attempt{done: make(chan struct{})},
		commits: semaphore.NewWeighted(math.MaxInt32)}, err
}

// HasCopy reports whether the directory has a copy.
func (sv *Saver) HasCopy() bool { return sv.saved != nil }

// HasTopics reports whether the directory has a copy with topics.
func (sv *Saver) HasTopics() bool { return sv.saved != nil && catalog.HasTopics(sv.saved.Keys) }

// LostError means that a store is empty, older than the broker's copy, or that of another cluster. Its text says what
// to do.
type LostError struct {
	Foreign bool // the store belongs to another cluster
	older   bool // it is that of this cluster
	text    string
}

func (e *LostError) Error() string { return e.text }

// Lost returns the error for a store with the contents c that does not have what the directory has seen.
func (sv *Saver) Lost(c catalog.Cluster) *LostError {
	own, recovery := sv.opt.Data.ClusterID, "or start all brokers with --recover-metadata, which rebuilds it from their data directories"
	switch {
	case c.ID == own:
		return &LostError{older: true, text: fmt.Sprintf("%s has older metadata than brokers have seen, as after a restore or a move to another store; correct the address, or bring its newest data back, %s", sv.opt.Store, recovery)}
	case c.ID == "" && c.Copying == own:
		return &LostError{text: fmt.Sprintf("%s is being rebuilt; if that was interrupted, start all brokers with --recover-metadata again", sv.opt.Store)}
	case c.ID == "" && c.Copying == "":
		return &LostError{text: fmt.Sprintf("%s is empty, and this broker belongs to cluster %s; correct the address or the %s, or bring its data back, %s", sv.opt.Store, own, sv.opt.Place, recovery)}
	}
	return &LostError{Foreign: true, text: fmt.Sprintf("%s belongs to cluster %.40s, and this broker to cluster %s; correct the address or the %s, or bring its data back, "+
		"or start all brokers with an empty %[4]s and --recover-metadata; to join that cluster, choose an empty or new directory with --data", sv.opt.Store, cmp.Or(c.ID, c.Copying), own, sv.opt.Place)}
}

// Compare compares the directory with the store of its cluster c, before Begin. It returns a *LostError if the store is
// older. restored means that the directory is older than one with the same id that has run.
func (sv *Saver) Compare(ctx context.Context, s metadata.Store, c catalog.Cluster) (restored bool, _ error) {
	mark, err := catalog.ReadMark(ctx, s, catalog.MarkKey(c.Generation, sv.opt.Data.ID))
	switch own := sv.savedMark(c); {
	case err != nil:
		return false, err
	case sv.saved != nil && sv.saved.Generation > c.Generation || mark.Version < own:
		return false, cmp.Or(catalog.Object(ctx, s, sv.opt.Data.ID), error(sv.Lost(c)))
	default:
		return mark.Saved > own, sv.checkObjections(ctx, s, c)
	}
}

// checkObjections takes this directory's objection back. It returns a *LostError if most brokers object.
func (sv *Saver) checkObjections(ctx context.Context, s metadata.Store, c catalog.Cluster) error {
	if err := catalog.DropObjection(ctx, s, sv.opt.Data.ID); err != nil {
		return err
	}
	outvoted, err := catalog.IsOutvoted(ctx, s)
	if outvoted {
		return sv.Lost(c)
	}
	return err
}

// savedMark returns the mark of the saved copy, or 0 if that is not of c's generation.
func (sv *Saver) savedMark(c catalog.Cluster) metadata.Version {
	if sv.saved == nil || sv.saved.Cluster != c.ID || sv.saved.Generation != c.Generation {
		return 0
	}
	return sv.saved.Mark
}

// Begin makes the mark that of this process, and saves a copy. From then on, all earlier states of the directory count
// as restored. A copy that cannot be saved is no error, because a broker must start on a full disk.
func (sv *Saver) Begin(ctx context.Context, s metadata.Store, c catalog.Cluster) error {
	sv.cluster, sv.key, sv.store, sv.seen = c, catalog.MarkKey(c.Generation, sv.opt.Data.ID), s, nil
	mark, err := catalog.ReadMark(ctx, s, sv.key)
	if err != nil {
		return err
	}
	if _, err := s.Commit(ctx, catalog.Mark{Version: mark.Version, Saved: sv.savedMark(c), Process: sv.process}.Advance(sv.key)); err != nil {
		return err
	}
	sv.mark = mark.Version + 1
	return sv.Seal(ctx)
}

// Seal saves a copy and names it in the mark, so that every earlier state of the directory counts as restored. Run must
// not be running.
func (sv *Saver) Seal(ctx context.Context) error {
	err := sv.update(ctx, true)
	if err == nil {
		_, err = sv.advance(ctx)
	}
	return err
}

// advance raises the version of the mark and returns it.
func (sv *Saver) advance(ctx context.Context) (metadata.Version, error) {
	if err := sv.commits.Acquire(ctx, math.MaxInt32); err != nil {
		return 0, awayError{err}
	}
	defer sv.commits.Release(math.MaxInt32)
	sv.mu.Lock()
	s, mark := sv.store, catalog.Mark{Saved: sv.savedMark(sv.cluster), Process: sv.process}
	sv.mu.Unlock()
	t := mark.Advance(sv.key)
	t.Guards = nil // commit adds it
	_, before, err := guarded{s, sv}.commit(ctx, t)
	if err != nil {
		return 0, err
	}
	sv.mu.Lock()
	defer sv.mu.Unlock()
	sv.mark = max(sv.mark, before+1)
	return before + 1, nil
}

// update reads the store, and saves a copy if something has changed or always is true. It returns the errors of the
// store. It is also the only place at which a lost store counts again, because one read shows mark and contents.
func (sv *Saver) update(ctx context.Context, always bool) error {
	sv.mu.Lock()
	s, least, seen, unsaved := sv.store, sv.mark, sv.seen, sv.unsaved
	sv.mu.Unlock()
	snap, err := s.List(ctx, "/")
	if err != nil {
		return err
	}
	var mark metadata.Entry
	if i := slices.IndexFunc(snap.Entries, func(e metadata.Entry) bool { return e.Key == sv.key }); i >= 0 {
		mark = snap.Entries[i]
	}
	if err := sv.verify(ctx, s, mark, least); err != nil {
		if lost, ok := errors.AsType[*LostError](err); ok && lost.older {
			return errors.Join(err, catalog.Object(ctx, s, sv.opt.Data.ID))
		}
		return err
	}
	if slices.ContainsFunc(snap.Entries, func(e metadata.Entry) bool { return catalog.IsObjection(e.Key) }) {
		err := sv.checkObjections(ctx, s, sv.cluster)
		if lost, ok := errors.AsType[*LostError](err); ok {
			sv.setLost(lost)
		}
		if err != nil {
			return err
		}
	}
	sv.setLost(nil)
	if now := newCopy(sv.cluster, snap); always || now.differsFrom(seen) {
		if seen, err = sv.cover(ctx, s, now); err != nil {
			return err
		}
	} else if unsaved == nil {
		return nil
	}
	sv.mu.Lock()
	sv.seen = seen
	sv.mu.Unlock()
	if err = seen.save(sv.opt.Data); err != nil && unsaved == nil {
		sv.opt.Logger.Warn("the copy of the metadata was not saved; will retry", "err", err)
	}
	sv.mu.Lock()
	defer sv.mu.Unlock()
	if sv.unsaved = err; err == nil {
		sv.saved = seen
	}
	return nil
}

// cover advances the mark after the read first, and returns a later read with the mark that covers it. Only that read has
// a version of the mark from after the changes. So its position is ahead of every store that lacks them.
func (sv *Saver) cover(ctx context.Context, s metadata.Store, first *Copy) (*Copy, error) {
	mark, err := sv.advance(ctx)
	if err != nil {
		return nil, err
	}
	snap, err := guarded{s, sv}.List(ctx, "/")
	if err != nil {
		return nil, err
	}
	now := newCopy(sv.cluster, snap)
	if now.Mark = mark; now.differsFrom(first) {
		now.provisional = true
		now.Mark, err = sv.advance(ctx)
	}
	return now, err
}

const (
	// updateTime limits the calls of the store for one copy.
	updateTime = 10 * time.Second
	// retryPause is the pause after the store or the disk has failed.
	retryPause = 500 * time.Millisecond
	// After an update, changes wait restFactor times as long as it took, so that copies need little of the machine.
	restFactor = 10
	restMax    = 2 * time.Second
)

// Run saves a copy after each change until ctx ends.
func (sv *Saver) Run(ctx context.Context) {
	var watcher sync.WaitGroup
	defer watcher.Wait()
	watcher.Go(func() { sv.watch(ctx) })
	for rest := time.After(0); ctx.Err() == nil; {
		var changed <-chan struct{}
		if rest == nil {
			changed = sv.changed
		}
		select {
		case <-rest:
			rest = nil
			continue
		case <-changed:
		case <-sv.urgent:
		case <-ctx.Done():
			return
		}
		rest = time.After(sv.updateOnce(ctx))
	}
}

// updateOnce returns the pause before the next update.
func (sv *Saver) updateOnce(ctx context.Context) time.Duration {
	ctx, cancel := context.WithTimeout(ctx, updateTime)
	defer cancel()
	sv.mu.Lock()
	a := sv.next
	sv.next = &attempt{done: make(chan struct{})}
	sv.mu.Unlock()
	defer close(a.done)
	begin := time.Now()
	if a.err = cmp.Or(sv.update(ctx, false), sv.Unsaved()); a.err != nil {
		raise(sv.changed)
		return retryPause
	}
	return min(restFactor*time.Since(begin), restMax)
}

// watch reports changes of the store until ctx ends.
func (sv *Saver) watch(ctx context.Context) {
	catalog.Watch(ctx, catalog.WatchOptions{
		Prefixes: []string{"/"},
		Store: func(context.Context) (metadata.Store, error) {
			sv.mu.Lock()
			defer sv.mu.Unlock()
			return sv.store, nil
		},
		Load: func(ctx context.Context, s metadata.Store) (metadata.Revision, error) {
			snap, err := s.List(ctx, catalog.ClusterPrefix) // for the revision
			raise(sv.changed)
			return snap.Revision, err
		},
		Apply: sv.noteChanges,
		Failed: func(err error) {
			sv.opt.Logger.Debug("the metadata are watched again for their copy", "err", err)
			raise(sv.changed)
		},
		Pause: retryPause,
	})
}

func (sv *Saver) noteChanges(ctx context.Context, events []metadata.Event) error {
	if slices.ContainsFunc(events, func(e metadata.Event) bool { return catalog.IsDecision(e.Key) }) {
		// The broker acts on the change at once, so a store without it must not pass while the copy waits.
		call, cancel := context.WithTimeout(ctx, updateTime)
		_, _ = sv.advance(call) // the update reports and repeats a failure
		cancel()
		raise(sv.changed)
	} else if slices.ContainsFunc(events, func(e metadata.Event) bool { return catalog.IsObjection(e.Key) }) {
		raise(sv.changed)
	}
	return nil
}

func raise(signal chan<- struct{}) {
	select {
	case signal <- struct{}{}:
	default:
	}
}

// Save returns nil when the copy has all earlier changes. After an error, it is saved later.
func (sv *Saver) Save(ctx context.Context) error {
	sv.mu.Lock()
	a := sv.next
	sv.mu.Unlock()
	raise(sv.urgent)
	select {
	case <-a.done:
		return a.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Unsaved returns why the copy in the directory is out of date, or nil.
func (sv *Saver) Unsaved() error {
	sv.mu.Lock()
	defer sv.mu.Unlock()
	return sv.unsaved
}

// IsUnconfirmed reports whether the settings come from a recovery that may lack newer ones, and are not confirmed yet.
func (sv *Saver) IsUnconfirmed() bool {
	sv.mu.Lock()
	defer sv.mu.Unlock()
	return sv.seen != nil && sv.seen.Keys[catalog.UnconfirmedKey] != ""
}

// ErrReplaced means that another process with a copy of the data directory has started.
var ErrReplaced = errors.New("another server with a copy of this data directory has taken the place of this one; run only one of them")
