package logdir

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/internal/failpoint"
	"github.com/trunkline-mq/trunkline/plugins/storage"
)

// Options configure a Dir. The zero value uses the real file system and the default limits.
type Options struct {
	FS           vfs.FS                   // nil: the real one
	Instance     string                   // identifies this core process; new at each start
	SyncParallel int                      // concurrent fdatasyncs; 0: 64
	Budget       *Budget                  // limits open files; other directories may share it; nil: NewBudget(0)
	ObserveSync  func(took time.Duration) // called after each fdatasync; nil: not at all
	Journal      JournalOptions           // zero: each log syncs its own files
	Logger       *slog.Logger
}

const (
	syncParallelDefault = 64
	openFilesDefault    = 1024
)

// ErrFenced is returned by appends while the log directory is fenced. Nothing was written.
var ErrFenced = errors.New("log directory is fenced")

// Plugin is one running instance of a storage plugin.
type Plugin struct {
	Store storage.Plugin
	// Kill ends the plugin's process at once. It is called when the outcome of a call is unknown.
	Kill func(reason error)
}

// Dir is the core's side of one log directory. All methods are safe for concurrent use.
type Dir struct {
	fs       vfs.FS
	instance string
	log      *slog.Logger
	syncs    syncs
	calls    pluginCalls
	files    *Budget
	info     storeInfo
	journal  *sharedJournal
	canary   canary

	mu      sync.Mutex
	plugin  *Plugin       // nil before Attach and after Detach
	changed chan struct{} // closed and replaced when plugin or fence changes
	parking sharedParking
	fence   error         // cause of the fence; nil: not fenced
	fenced  chan struct{} // closed when the directory is fenced; replaced after its recovery
	// recovered is closed and replaced when the directory is no longer fenced.
	recovered chan struct{}
	full      error       // why the disk is full; nil: it has space
	fences    []time.Time // times of the last two fences
	logs      openLogs
	inodes    map[inode]*Log // active segments of all logs; no two logs may write one file
}

// canary is the file whose probe shows that the file system works.
type canary struct {
	mu   iolock.RWMutex // read-locked during a probe, which takes 2 µs; locked to replace the file
	file vfs.File
}

// syncs limits and observes the fdatasyncs.
type syncs struct {
	running chan struct{} // one element for each
	observe func(took time.Duration)

	done, probes atomic.Uint64 // completed syncs, and completed calls of probe
	frozen       atomic.Bool
}

// openLogs are the logs of a Dir.
type openLogs struct {
	Logs[*Log]
	changed chan struct{} // one slot; a log has got or lost a sync interval
	offline atomic.Bool   // one of them may be offline
	listed  []*Log        // all of them; nil: some were removed
	busy    busyLogs
}

func (o *openLogs) add(l *Log) {
	o.Add(l.part, l)
	if o.listed != nil {
		o.listed = append(o.listed, l)
	}
	if l.opt.Sync.Mode == SyncInterval {
		o.noteChange()
	}
}

func (o *openLogs) noteChange() {
	select {
	case o.changed <- struct{}{}:
	default:
	}
}

func (o *openLogs) remove(l *Log) {
	o.Remove(l.part, l)
	o.listed = nil
}

// Logs are open logs by partition. While a partition is opened a second time, it may have two logs.
type Logs[L comparable] map[storage.Partition][]L

// Add adds a log of the partition.
func (s Logs[L]) Add(part storage.Partition, l L) { s[part] = append(s[part], l) }

// Remove removes l from the logs of the partition. It does nothing if l is not there.
func (s Logs[L]) Remove(part storage.Partition, l L) {
	left := slices.DeleteFunc(s[part], func(one L) bool { return one == l })
	s[part] = left
	if len(left) == 0 {
		delete(s, part)
	}
}

// All returns every log.
func (s Logs[L]) All() iter.Seq[L] {
	return func(yield func(L) bool) {
		for _, logs := range s {
			for _, l := range logs {
				if !yield(l) {
					return
				}
			}
		}
	}
}

// NewDir returns a Dir without a plugin; see Attach.
func NewDir(o Options) *Dir {
	if o.FS == nil {
		o.FS = vfs.OS()
	}
	if o.SyncParallel == 0 {
		o.SyncParallel = syncParallelDefault
	}
	if o.Budget == nil {
		o.Budget = NewBudget(0)
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	d := &Dir{
		fs: o.FS, instance: o.Instance, log: o.Logger,
		syncs:   syncs{running: make(chan struct{}, o.SyncParallel), observe: o.ObserveSync},
		calls:   pluginCalls{transits: make(chan struct{}, transits), failed: make(map[storage.Partition]failedOpen)},
		files:   o.Budget,
		changed: make(chan struct{}), fenced: make(chan struct{}), recovered: make(chan struct{}),
		logs: openLogs{Logs: make(Logs[*Log]), changed: make(chan struct{}, 1)}, inodes: make(map[inode]*Log),
	}
	d.journal = newSharedJournal(d, o)
	return d
}

// Description returns the description of the attached store.
func (d *Dir) Description() storage.Description {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.info.desc
}

// Attach makes p the plugin of this directory. It takes over p's canary and opens every log at p. If the core still has
// a log's files, the plugin takes them over. After a fence the core has none, and the plugin recovers the log. When
// Attach returns, calls go to p. A log that cannot be opened stays offline, and Run retries it. An error means that p
// itself cannot be used.
//
// If the plugin's process ends during the call, every log keeps its files, and the next process takes them over. If
// four processes in a row end while they open the same log, the core closes that log's files and the plugin recovers
// it. Doing so after the first end was rejected: it took all partitions offline and emptied stores in memory.
func (d *Dir) Attach(ctx context.Context, p *Plugin) error {
	if d.offline() {
		return ErrOffline
	}
	desc, err := p.Store.Describe(ctx)
	if err != nil {
		return fmt.Errorf("describe the store: %w", err)
	}
	if desc.Canary == nil {
		return fmt.Errorf("%w: no canary was lent", storage.ErrBadAnswer)
	}
	canary, err := d.fs.Reopen(unwrap(desc.Canary))
	_ = desc.Canary.Close() // the core uses the reopened file
	if err != nil {
		return fmt.Errorf("reopen the canary: %w", err)
	}
	desc.Canary = nil
	if _, ok := p.Store.(storage.Replicator); !ok {
		desc.Replicated = false
	}
	if _, ok := p.Store.(storage.Compactor); !ok {
		desc.Compacts = false
	}

	d.mu.Lock()
	wasFenced := d.fence != nil
	d.calls.attaching = true
	clear(d.calls.failed)
	d.mu.Unlock()
	defer func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.calls.attaching = false
	}()
	d.setInfo(desc)
	d.info.inPlace.Store(!desc.Pinned && vfs.InPlace(canary))
	_ = d.replaceCanary(canary) // an error does not matter, because the old canary holds no data
	if err := d.journal.replayFor(storage.Partition{}, toOpen); err != nil {
		return err
	}
	logs := slices.Clone(d.all())
	if err := d.reopenAll(ctx, p, logs); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if wasFenced {
		d.log.Warn("log directory recovered", "cause", d.fence)
		d.fence = nil
		d.fenced = make(chan struct{})
		close(d.recovered)
		d.recovered = make(chan struct{})
	}
	d.plugin = p
	failpoint.Hit("core.readopt.done")
	d.signalLocked()
	return nil
}

// reopenParallel is the maximum number of partitions opened concurrently. Opening mostly waits for the disk.
const reopenParallel = 32

func (d *Dir) reopenAll(ctx context.Context, p *Plugin, logs []*Log) error {
	var all errgroup.Group
	all.SetLimit(reopenParallel)
	for _, l := range logs {
		all.Go(func() error {
			err := l.reopen(ctx, p)
			if errors.Is(err, errReplaced) {
				return err
			}
			if err != nil {
				l.logOffline(err)
			}
			return nil
		})
	}
	if err := all.Wait(); err != nil {
		return err
	}
	return ctx.Err()
}

// Detach removes the plugin, because its process has ended. The core keeps its files: appends and reads continue, and
// calls to the plugin wait for the next Attach.
func (d *Dir) Detach() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.plugin = nil
	d.signalLocked()
}

func (d *Dir) signalLocked() {
	close(d.changed)
	d.changed = make(chan struct{})
}

// Fenced returns a channel that is closed when the directory is fenced. The supervisor then kills the plugin, so that
// the plugin's descriptors are closed too. The Attach of the next process recovers the logs.
func (d *Dir) Fenced() <-chan struct{} {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.fenced
}

// Recovered returns a channel that is closed at the end of the current fence. If the directory is not fenced, the
// channel is closed at the end of the next fence.
func (d *Dir) Recovered() <-chan struct{} {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.recovered
}

// Fence stops all appends in the directory because of cause. It has no effect if the directory is already fenced.
func (d *Dir) Fence(cause error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.fence != nil {
		return
	}
	d.fence = cause
	d.fences = append(d.fences, time.Now())
	d.fences = d.fences[max(0, len(d.fences)-2):]
	d.log.Error("log directory fenced: no appends until it is recovered", "cause", cause)
	close(d.fenced)
	d.signalLocked()
}

// offlineWithin is the shortest time between two fences that the directory survives. After a shorter time it goes
// offline, because a disk that fails again right after a recovery is broken.
const offlineWithin = 10 * time.Minute

// ErrOffline means that the directory was fenced twice within ten minutes. A restart of the server tries again.
var ErrOffline = errors.New("log directory is offline: it failed twice within ten minutes; check the disk, then restart the server")

func (d *Dir) offline() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.offlineLocked()
}

func (d *Dir) offlineLocked() bool {
	n := len(d.fences)
	return d.fence != nil && n == 2 && d.fences[1].Sub(d.fences[0]) < offlineWithin
}

// claimInode registers l as the only log that writes the inode.
func (d *Dir) claimInode(i inode, l *Log) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if other := d.inodes[i]; other != nil && other != l {
		return fmt.Errorf("%w: inode %d:%d is leased to %s", storage.ErrBadAnswer, i.dev, i.ino, other.part)
	}
	d.inodes[i] = l
	return nil
}

func (d *Dir) releaseInode(i inode) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.inodes, i)
}

// setFull marks the disk as full. Appends are refused until the plugin reports space.
func (d *Dir) setFull(cause error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.full == nil {
		d.log.Error("disk is full; records are refused until space is free", "cause", cause)
	}
	d.full = cause
}

// checkSpace asks p whether a full disk has space again, and if so, lets the directory accept records.
func (d *Dir) checkSpace(ctx context.Context) {
	d.mu.Lock()
	full := d.full
	p := d.plugin
	d.mu.Unlock()
	if full == nil || p == nil {
		return
	}
	for _, l := range d.all() {
		// Reserved blocks may be the missing space. They are not needed while the disk is full.
		l.releaseBlocksIfIdle()
	}
	if p.Store.Room(ctx) != nil {
		return
	}
	d.log.Info("disk has space again; records are accepted")
	d.mu.Lock()
	defer d.mu.Unlock()
	d.full = nil
}

// Healthy returns nil if the directory accepts appends, and otherwise ErrFenced or a *FullError.
func (d *Dir) Healthy() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case d.fence != nil:
		return fmt.Errorf("%w: %w", ErrFenced, d.fence)
	case d.full != nil:
		return &logio.FullError{Err: d.full}
	}
	return nil
}

func (d *Dir) fenceErr() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.fence != nil {
		return fmt.Errorf("%w: %w", ErrFenced, d.fence)
	}
	return nil
}

// Close closes every log and the canary. The caller has stopped all writers and readers.
func (d *Dir) Close() error {
	d.mu.Lock()
	d.parking.closed = true
	d.mu.Unlock()
	d.parking.work.Wait()
	for _, l := range d.all() {
		l.closeLocal()
	}
	d.journal.stop()
	return d.replaceCanary(nil)
}

// replaceCanary waits for probes of the old canary and closes it.
func (d *Dir) replaceCanary(canary vfs.File) error {
	d.canary.mu.Lock()
	old := d.canary.file
	d.canary.file = canary
	d.canary.mu.Unlock()
	if old == nil {
		return nil
	}
	return old.Close()
}

// unwrap converts a received file to a vfs.File. A file of a simulated file system contains its own vfs.File.
func unwrap(f storage.File) vfs.File {
	if w, ok := f.(interface{ VFS() vfs.File }); ok {
		return w.VFS()
	}
	return lentFile{File: vfs.FromFd(int(f.Fd()), "lent"), lent: f}
}

// lentFile makes a received descriptor usable as a vfs.File. The field lent owns the descriptor and closes it.
type lentFile struct {
	vfs.File
	lent storage.File
}

func (f lentFile) Close() error { return f.lent.Close() }

// storeInfo is the description of the attached store.
type storeInfo struct {
	desc storage.Description // guarded by Dir.mu
	// The atomic fields are read by each append without a lock. segmentRecords is the largest number of records in a
	// segment; 0 means 2^31-1.
	segmentRecords atomic.Int64
	pinned         atomic.Bool
	inPlace        atomic.Bool // the file system overwrites data in place, as ext4 and XFS do
}

// setInfo stores the attached store's description.
func (d *Dir) setInfo(desc storage.Description) {
	d.mu.Lock()
	d.info.desc = desc
	d.mu.Unlock()
	d.info.segmentRecords.Store(desc.SegmentRecords)
	d.info.pinned.Store(desc.Pinned)
}

// pinned reports whether the store's files exist only while they are open. Then the core keeps every segment open,
// parks no log, and passes all files to the plugin's next process.
func (d *Dir) pinned() bool { return d.info.pinned.Load() }

// recordsMax returns the largest number of records that a segment may hold.
func (d *Dir) recordsMax() int64 {
	if n := d.info.segmentRecords.Load(); n > 0 {
		return min(n, math.MaxInt32)
	}
	return math.MaxInt32
}

// Adoptable describes the Kafka data that can be adopted for a topic.
func (d *Dir) Adoptable(ctx context.Context, topic string) (storage.Adoption, error) {
	p, err := d.waitForPlugin(ctx)
	if err != nil {
		return storage.Adoption{}, err
	}
	return p.Store.Adoptable(ctx, topic)
}
