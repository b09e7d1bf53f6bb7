// Package archive is a store without log files. It keeps each group of batches as one object in a Bucket, which only
// has to put, get, list and delete objects. The included bucket is a directory. An append succeeds when the object and
// its name are synced there.
//
// Objects never change. The list of its objects defines a log, so recovery only has to list them. An object that was
// being written when a process died exists completely or not at all. Every group costs one put, so the store suits
// topics with large groups or few publishes.
//
// Package stream serves it. Only one process at a time may use a bucket.
package archive

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"runtime/pprof"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/retention"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Name and Version of the store in its description.
const (
	Name    = "archive"
	Version = "1"
)

// Options configure a Store.
type Options struct {
	Data   string           // the data directory; objects are stored below it
	FS     vfs.FS           // nil: the real one
	Clock  retention.Source // nil: the machine's
	Logger *slog.Logger     // nil: none
}

// Objects of the store itself, which are not in a partition's directory.
const (
	ownDir         = "store"
	clockName      = "clock"
	generationName = "generation"
	reserveName    = "reserve"
)

// clockEvery is how often the retention clock is saved.
const clockEvery = time.Minute

// Store keeps logs as objects.
type Store struct {
	bucket     Bucket
	durability string
	log        *slog.Logger
	clock      *retention.Clock
	generation uint32 // counts starts: the high half of lease epochs
	leases     atomic.Uint32
	cache      cache
	reserved   atomic.Bool // the reserve for a full disk is there

	mu    sync.Mutex
	parts map[string]*part // by directory name

	cancel  context.CancelFunc
	workers sync.WaitGroup
	stopped sync.Once
}

var _ storage.StreamPlugin = (*Store)(nil)

// New opens the archive below the data directory and makes it where it is missing. Stop ends the store.
func New(o Options) (*Store, error) {
	data, err := filepath.Abs(o.Data)
	if err != nil {
		return nil, fmt.Errorf("data directory: %w", err)
	}
	if o.FS == nil {
		o.FS = vfs.OS()
	}
	if o.Clock == nil {
		o.Clock = retention.System()
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	root := filepath.Join(data, "archive")
	bucket, err := newDirBucket(o.FS, root)
	if err != nil {
		return nil, fmt.Errorf("archive below %s: %w", data, withFull(err))
	}
	s := &Store{bucket: bucket, durability: "disk", log: o.Logger, clock: retention.New(o.Clock), parts: make(map[string]*part)}
	if room, ok := o.FS.(vfs.Room); ok {
		if volume, err := room.Volume(root); err == nil && volume.Volatile {
			s.durability = "memory"
		}
	}
	if err := s.loadState(); err != nil {
		return nil, fmt.Errorf("archive below %s: %w", data, withFull(err))
	}
	ctx, cancel := context.WithCancel(context.Background())
	s.cancel = cancel
	s.workers.Go(func() {
		pprof.Do(ctx, pprof.Labels("component", "storage/archive", "work", "clock"), s.keepClock)
	})
	return s, nil
}

// loadState reads the state that the previous process left and counts this start.
func (s *Store) loadState() error {
	list, err := s.bucket.List(ownDir)
	if err != nil {
		return err
	}
	s.clock.Begin()
	counted := len(list) == 0
	for _, o := range list {
		text, err := s.bucket.Get(ownDir+"/"+o.Name, 0, min(o.Size, ownBytesMax))
		if err != nil {
			return err
		}
		var a, b int64
		switch o.Name {
		case reserveName:
			s.reserved.Store(o.Size == reserveBytes)
		case clockName:
			if n, err := fmt.Sscanf(string(text), "1 %d %d\n", &a, &b); n == 2 && err == nil && a >= 0 && b >= 0 {
				s.clock.Resume(retention.Hands{Time: time.Duration(a) * time.Millisecond, Apart: time.Duration(b) * time.Millisecond})
			} else {
				s.log.Warn("retention clock was lost; it continues at the time of day", "read", fmt.Sprintf("%.80q", text))
			}
		case generationName:
			_, err := fmt.Sscanf(string(text), "%d\n", &s.generation)
			counted = err == nil
		}
	}
	if !counted { // the seconds since 1970 are above every earlier value, because there is less than one start per second
		s.generation = uint32(time.Now().Unix())
		s.log.Warn("the counter of starts was lost; it continues with a higher value", "object", ownDir+"/"+generationName)
	}
	s.generation++
	if err := s.putSmall(ownDir+"/"+generationName, fmt.Appendf(nil, "%d\n", s.generation)); err != nil {
		return err
	}
	s.restoreReserve()
	return nil
}

// ownBytesMax is more than an object of the store itself can have.
const ownBytesMax = 256

func (s *Store) keepClock(ctx context.Context) {
	tick := time.NewTicker(clockEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			s.saveClock()
			return
		case <-tick.C:
			s.saveClock()
		}
	}
}

// saveClock loses at most the time since the last save where it fails.
func (s *Store) saveClock() {
	h := s.clock.Hands()
	if err := s.bucket.Put(ownDir+"/"+clockName, fmt.Appendf(nil, "1 %d %d\n", h.Time.Milliseconds(), h.Apart.Milliseconds())); err != nil {
		s.log.Warn("cannot save the retention clock", "err", err)
	}
}

// Stop ends the background work and waits for it. It may be called more than once.
func (s *Store) Stop() error {
	s.stopped.Do(func() {
		s.cancel()
		s.workers.Wait()
	})
	return nil
}

// Describe implements storage.Streamer.
func (s *Store) Describe(context.Context) (storage.Description, error) {
	return storage.Description{Name: Name, Version: Version, Durability: s.durability}, nil
}

func (s *Store) nextLease() storage.LeaseEpoch {
	return storage.LeaseEpoch(s.generation)<<32 | storage.LeaseEpoch(s.leases.Add(1))
}

// part is one partition that was opened in this process.
type part struct {
	name  storage.Partition
	calls sync.Mutex // held over a call that changes the log

	mu       sync.Mutex // never held over I/O
	open     bool
	gone     bool // deleted
	instance string
	held     bool
	epoch    record.Epoch // of records to append
	lease    storage.LeaseEpoch
	start    record.Offset
	end      record.Offset
	objects  []object // in order, without gaps up to end
}

func (p *part) key(name string) string { return p.name.String() + "/" + name }

// lock returns the partition of that name for a call that changes the log, and makes it where it is not known yet.
func (s *Store) lock(name storage.Partition) *part {
	for {
		s.mu.Lock()
		p := s.parts[name.String()]
		if p == nil {
			p = &part{name: name}
			s.parts[name.String()] = p
		}
		s.mu.Unlock()
		p.calls.Lock()
		p.mu.Lock()
		gone := p.gone
		p.mu.Unlock()
		if !gone {
			return p
		}
		p.calls.Unlock()
	}
}

// find returns a partition that is open; ErrNotOpen where it is not.
func (s *Store) find(name storage.Partition) (*part, error) {
	if err := name.Valid(); err != nil {
		return nil, err
	}
	s.mu.Lock()
	p := s.parts[name.String()]
	s.mu.Unlock()
	if p == nil {
		return nil, storage.ErrNotOpen
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.open || p.name != name {
		return nil, storage.ErrNotOpen
	}
	return p, nil
}

// lockOpen returns the partition that instance has opened, for a call that changes the log. The caller unlocks p.calls.
func (s *Store) lockOpen(name storage.Partition, instance string) (*part, error) {
	p, err := s.find(name)
	if err != nil {
		return nil, err
	}
	p.calls.Lock()
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case !p.open || p.name != name:
		err = storage.ErrNotOpen
	case p.instance != instance:
		err = storage.ErrLeaseStale
	default:
		return p, nil
	}
	p.calls.Unlock()
	return nil, err
}

// withFull converts errors about missing space to the contract's error, unless the object may exist anyway.
func withFull(err error) error {
	if (errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)) && !errors.Is(err, errUnknown) {
		return fmt.Errorf("%w: %w", storage.ErrFull, err)
	}
	return err
}

// withRange says that an object which is gone was trimmed meanwhile.
func withRange(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%w: %w", storage.ErrOffsetOutOfRange, err)
	}
	return err
}
