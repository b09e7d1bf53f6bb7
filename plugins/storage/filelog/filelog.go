// Package filelog is the storage plugin that keeps partitions as Kafka's segment files on a local file system.
//
// It creates segments, passes the active one to the core, seals and finds segments, recovers logs by scanning them, and
// deletes them through a trash directory. Except during recovery it neither writes nor syncs batches. A log with damage
// that no crash can explain is moved to quarantine and never cut.
//
// It requires that no other process uses its data directory, which the core's lock ensures, and that the file system
// keeps synced data. It keeps no file open between calls; files that it lends belong to the receiver.
package filelog

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"runtime/pprof"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/retention"
	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
)

// Name and Version in the store's description.
const (
	Name    = "filelog"
	Version = "1"
)

// Options configure a Store.
type Options struct {
	// Data is the data directory. It is created if needed.
	Data string
	// FS is the file system; nil is the real one.
	FS vfs.FS
	// Logger receives reports of repairs; may be nil.
	Logger *slog.Logger
	// Clock is the time source; nil: the machine's clock.
	Clock Clock
	// Reserve is the space in bytes that is kept for the store itself. 0: none; negative: the smaller of 64 MiB and a
	// sixteenth of the file system.
	Reserve int64
}

// Store is a directory of partitions. It is safe for concurrent use.
type Store struct {
	disk disk
	log  *slog.Logger

	clock          *retentionClock
	recoveryPoints *checkpoint
	logStarts      *checkpoint
	reserve        reserve
	riskyOpen      chan struct{} // one slot; held while a partition is opened that may have crashed an earlier process
	scanned        atomic.Int64  // bytes read by all recoveries

	// generation counts the starts on this directory and is the high half of every lease epoch; leases is the low half.
	// So an epoch is never used twice, even if the previous process has lost its state.
	generation uint32
	leases     atomic.Uint32

	mu    sync.Mutex
	parts map[string]*part // partitions that are open or in use, by directory name

	trash   backlog // deleted partitions whose files must be removed from trash/
	spares  backlog // partitions that need a spare segment
	tidying backlog // partitions whose indexes or write times must be saved
	cancel  context.CancelFunc
	workers sync.WaitGroup

	stopped  atomic.Bool
	stopOnce iolock.Once
	failure  atomic.Pointer[error] // the first error of a worker
}

var _ storage.Store = (*Store)(nil)

// New opens the data directory: it creates missing directories, deletes unfinished files and continues interrupted
// deletions. Stop ends its background work.
func New(o Options) (*Store, error) {
	data, err := filepath.Abs(o.Data)
	if err != nil {
		return nil, fmt.Errorf("data directory: %w", err)
	}
	if o.FS == nil {
		o.FS = vfs.OS()
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.Clock == nil {
		o.Clock = retention.System()
	}
	s := &Store{
		disk: disk{fs: o.FS, data: data, builds: new(sharedSync)}, log: o.Logger, parts: make(map[string]*part),
		clock: &retentionClock{clock: o.Clock}, reserve: reserve{turn: make(chan struct{}, 1)}, riskyOpen: make(chan struct{}, 1),
		trash: newBacklog(), spares: newBacklog(), tidying: newBacklog(),
	}
	write := func(path string, content []byte) error {
		return s.withReserve(func() error { return s.disk.writeDurably(path, content) })
	}
	s.recoveryPoints = newCheckpoint(s.disk.logs(), recoveryPointName, write)
	s.logStarts = newCheckpoint(s.disk.logs(), logStartName, write)
	var left []string
	err = s.withReserve(func() (err error) {
		left, err = s.disk.prepare()
		return err
	})
	if err == nil {
		err = s.disk.probe()
		if errors.Is(withFull(err), storage.ErrFull) {
			err = nil // a full disk must not prevent a start
		}
	}
	if err == nil {
		s.generation, err = s.nextGeneration(o.Clock.Wall())
	}
	if vfs.IsUnsupported(err) {
		err = fmt.Errorf("the file system does not support what the store needs; use a local one, such as ext4 or XFS: %w", err)
	}
	if errors.Is(withFull(err), storage.ErrFull) {
		err = fmt.Errorf("%w; no reserve is left for the start: add space, or delete files outside the data directory", err)
	}
	if err != nil {
		return nil, fmt.Errorf("prepare %s: %w", data, withFull(err))
	}
	s.loadState(o)
	ctx, cancel := context.WithCancel(context.Background())
	s.cancel = cancel
	for _, name := range left {
		s.trash.push(name)
	}
	s.work(ctx, "trash", s.trash, s.emptyTrash)
	s.work(ctx, "spares", s.spares, s.makeSpare)
	s.work(ctx, "tidying", s.tidying, s.tidyPart)
	for _, c := range []*checkpoint{s.recoveryPoints, s.logStarts} {
		s.label(ctx, c.name, func(ctx context.Context) { c.run(ctx, func(err error) { s.workerFailed(c.name, err) }) })
	}
	s.label(ctx, "clock", s.keepClock)
	return s, nil
}

// loadState reads the previous process's state. The store can start without it.
func (s *Store) loadState(o Options) {
	for _, c := range []*checkpoint{s.recoveryPoints, s.logStarts} {
		if err := c.load(s.disk); err != nil {
			s.log.Warn("ignoring a damaged checkpoint", "checkpoint", c.name, "err", err)
		}
	}
	if err := s.clock.load(s.disk, s.generation); err != nil {
		s.log.Warn("retention clock was lost; segments count as written now", "err", err)
	}
	s.reserve.size = s.reserveBytes(o.Reserve)
}

// keepClock creates the reserve, and then saves the retention clock regularly. A full disk does not stop it, and does
// not delay the start.
func (s *Store) keepClock(ctx context.Context) {
	if err := s.restoreReserve(); err != nil {
		s.log.Warn("cannot reserve space for a full disk", "err", err)
	}
	tick := time.NewTicker(clockEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		if err := s.clock.save(s.disk); err != nil {
			s.workerFailed("save the retention clock", err)
		}
	}
}

// work starts the goroutine that processes a backlog. Stop waits for it.
func (s *Store) work(ctx context.Context, what string, b backlog, do func(context.Context, string)) {
	s.label(ctx, what, func(ctx context.Context) { b.run(ctx, do) })
}

func (s *Store) label(ctx context.Context, what string, do func(context.Context)) {
	s.workers.Go(func() {
		pprof.Do(ctx, pprof.Labels("component", "storage/filelog", "work", what), do)
	})
}

// Stop ends the background work and waits for it, completes indexes and writes the checkpoints, so that the next start
// scans little. It returns the first error. Files that the core holds are not affected. It may be called more than
// once.
func (s *Store) Stop() error {
	s.stopOnce.Do(func() {
		s.stopped.Store(true)
		s.cancel()
		s.workers.Wait()
		ctx, cancel := context.WithTimeout(context.Background(), finishWorkMax)
		defer cancel()
		s.finishWork(ctx)
	})
	if err := s.failure.Swap(nil); err != nil {
		return *err
	}
	return nil
}

// finishWorkMax limits the wait for calls in progress when the store stops.
const finishWorkMax = 3 * time.Second

// finishWork does the background work of all partitions once more.
func (s *Store) finishWork(ctx context.Context) {
	s.mu.Lock()
	var names []string
	for name := range s.parts {
		names = append(names, name)
	}
	s.mu.Unlock()
	for _, name := range names {
		p, err := s.awaitTurn(ctx, name)
		if err != nil {
			continue // a call is still in progress: the next start does the rest
		}
		s.tidyAndReport(ctx, p)
		s.leave(p)
	}
	for _, c := range []*checkpoint{s.recoveryPoints, s.logStarts} {
		if err := c.flush(ctx); err != nil {
			s.workerFailed(c.name, err)
		}
	}
	if err := s.clock.save(s.disk); err != nil {
		s.workerFailed("save the retention clock", err)
	}
}

// workerFailed logs an error of background work, which the next start repeats. A full disk is logged once until there
// is space again.
func (s *Store) workerFailed(what string, err error) {
	if !errors.Is(withFull(err), storage.ErrFull) || !s.reserve.wanting.Swap(true) {
		s.log.Error("background work failed", "what", what, "err", err)
	}
	s.failure.CompareAndSwap(nil, new(fmt.Errorf("%s: %w", what, err)))
}

// Describe implements storage.Store.
func (s *Store) Describe(context.Context) (storage.Description, error) {
	f, err := s.disk.fs.Open(s.disk.canary(), vfs.Write)
	if err != nil {
		return storage.Description{}, fmt.Errorf("canary: %w", err)
	}
	return storage.Description{Name: Name, Version: Version, Durability: s.durability(), Canary: &Lent{file: f}, Replicated: true, Compacts: true}, nil
}

// durability returns the word for acknowledgements after a sync. A file system in memory makes no data durable.
func (s *Store) durability() string {
	if room, ok := s.disk.fs.(vfs.Room); ok {
		if volume, err := room.Volume(s.disk.logs()); err == nil && volume.Volatile {
			return "memory"
		}
	}
	return "disk"
}

// nextLease returns a lease epoch that was never used before. It is also above the newest epoch that the core knows,
// which may be high if the directory was restored from a copy.
func (s *Store) nextLease(above storage.LeaseEpoch) storage.LeaseEpoch {
	e := storage.LeaseEpoch(s.generation)<<32 | storage.LeaseEpoch(s.leases.Add(1))
	return max(e, above+1)
}

// Lent is an open file on loan to the core.
type Lent struct{ file vfs.File }

// Fd returns the descriptor, which is not valid for a simulated file.
func (l *Lent) Fd() uintptr { return uintptr(l.file.Fd()) }

// Close closes the file.
func (l *Lent) Close() error { return l.file.Close() }

// VFS returns the file, for a core in the same process with a simulated file system.
func (l *Lent) VFS() vfs.File { return l.file }

// withFull converts errors about missing space to the contract's error.
func withFull(err error) error {
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		return fmt.Errorf("%w: %w", storage.ErrFull, err)
	}
	return err
}

// ErrInvalid means that a request is invalid, independent of the files on disk.
var ErrInvalid = storage.ErrInvalid
