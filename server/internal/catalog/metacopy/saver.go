package metacopy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"sync"
	"sync/atomic"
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
	// GivenUp is called when a recovery of this cluster has given up the data directory.
	GivenUp func()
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
	feed    atomic.Pointer[feed] // of the newest watch; nil before the first

	// Used only by the running update.
	file     *file
	followed *feed // has all changes after seen, unless it is abandoned; may be nil

	mu       sync.Mutex
	store    metadata.Store    // the client of the newest plugin process, without the guard
	mark     metadata.Version  // the store has at least this version
	advanced metadata.Revision // of its last advance during this watch, or 0
	seen     *Copy             // the newest read that the mark covers
	saved    *Copy             // the one in the directory, or nil; from Run on, its Keys may be newer
	unsaved  error             // why seen is not saved, or nil
	lost     error             // why the store counts as away, or nil
	next     *attempt          // the next update that begins
}

// attempt is an update of the copy.
type attempt struct {
	awaited bool // by Save; guarded by Saver.mu until the update begins
	done    chan struct{}
	err     error // set before done is closed
}

// Open reads the copy of a data directory.
func Open(o Options) (*Saver, error) {
	saved, err := load(o.Data, o.Logger)
	if saved != nil && saved.Cluster != o.Data.ClusterID { // the directory has joined another cluster since
		saved = nil
	}
	return &Saver{opt: o, process: datadir.RandomID(), saved: saved, changed: make(chan struct{}, 1),
		urgent: make(chan struct{}, 1), next: &attempt{done: make(chan struct{})},
		file: newFile(o.Data), commits: semaphore.NewWeighted(math.MaxInt32)}, err
}

// HasCopy reports whether the directory has a copy.
func (sv *Saver) HasCopy() bool { return sv.saved != nil }

// HasCopyOf reports whether the directory has a copy of the cluster c, and no recovery has happened since.
func (sv *Saver) HasCopyOf(c catalog.Cluster) bool {
	return sv.saved != nil && sv.saved.Cluster == c.ID && sv.saved.Generation == c.Generation
}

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
		return &LostError{
			older: true,
			text: fmt.Sprintf("%s has older metadata than brokers have seen, as after a restore or a move to another store; "+
				"correct the address, or bring its newest data back, %s", sv.opt.Store, recovery),
		}
	case c.ID == "" && c.Copying == own:
		return &LostError{text: fmt.Sprintf("%s is being rebuilt; if that was interrupted, start all brokers with --recover-metadata again", sv.opt.Store)}
	case c.ID == "" && c.Copying == "":
		return &LostError{text: fmt.Sprintf("%s is empty, and this broker belongs to cluster %s; correct the address or the %s, or bring its data back, %s",
			sv.opt.Store, own, sv.opt.Place, recovery)}
	}
	return &LostError{Foreign: true,
		text: fmt.Sprintf("%s belongs to cluster %.40s, and this broker to cluster %s; correct the address or the %s, or bring its data back, "+
			"or start all brokers with an empty %[4]s and --recover-metadata; to join that cluster, choose an empty or new directory with --data",
			sv.opt.Store, cmp.Or(c.ID, c.Copying), own, sv.opt.Place)}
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
	if !sv.HasCopyOf(c) {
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
	if _, err := s.Commit(ctx, catalog.DirectoryMark{Version: mark.Version, Saved: sv.savedMark(c), Process: sv.process}.Advance(sv.key)); err != nil {
		return err
	}
	sv.mark = mark.Version + 1
	return sv.Seal(ctx)
}

// Seal saves a copy and names it in the mark, so that every earlier state of the directory counts as restored. Run must
// not be running.
func (sv *Saver) Seal(ctx context.Context) error {
	err := sv.reread(ctx, true)
	if err == nil {
		_, err = sv.advance(ctx)
	}
	return err
}

const (
	// updateTime limits the calls of the store for one copy, which can include two reads of the whole store.
	updateTime = 30 * time.Second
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
	a.err = cmp.Or(sv.update(ctx, a.awaited), sv.Unsaved())
	if a.err != nil {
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
			sv.feed.Store(newFeed(sv.key))
			sv.mu.Lock()
			sv.advanced = 0
			sv.mu.Unlock()
			raise(sv.changed)
			return snap.Revision, err
		},
		Apply: sv.noteChanges,
		Failed: func(err error) {
			sv.opt.Logger.Debug("the metadata watch for the local copy is restarted", "err", err)
			sv.abandonFeed()
			raise(sv.changed)
		},
		Pause: retryPause,
	})
}

func (sv *Saver) noteChanges(ctx context.Context, events []metadata.Event) error {
	f := sv.feed.Load()

	var decided metadata.Revision
	for _, e := range events {
		isForeignMark := e.Key == sv.key && catalog.DecodeMark(e.Entry).Process != sv.process
		if isForeignMark || catalog.IsObjection(e.Key) {
			f.abandon()
		}
		if catalog.IsDecision(e.Key) {
			decided = e.Revision
		}
	}
	if f.add(events) {
		raise(sv.changed)
	}
	if decided > 0 {
		// The broker acts on the change at once, so a store without it must not pass while the copy waits.
		ctx, cancel := context.WithTimeout(ctx, updateTime)
		defer cancel()
		if _, err := sv.advanceAfter(ctx, decided); err != nil { // the update reports and repeats it
			f.abandon()
		}
	}
	if _, abandoned := f.state(); abandoned {
		return catalog.ErrReload
	}
	return nil
}

// abandonFeed makes the next update read the whole store.
func (sv *Saver) abandonFeed() {
	if f := sv.feed.Load(); f != nil {
		f.abandon()
	}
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
	a.awaited = true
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
