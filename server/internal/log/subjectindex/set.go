// Package subjectindex finds records by subject. It serves topics that record many subjects, each in the header
// Nats-Subject of its records.
//
// Publishing is not involved: an Index reads the log behind the writer. It divides the offsets into ranges. A complete
// range is one immutable file, and the newest range, the tail, is in memory. All files can be built again from the log,
// so they are not synced, and a damaged one is replaced. Offsets that have no record do no harm. Removed records stay in
// the files, because they return if the record that has replaced them is lost; searches leave them out. After the cleaner
// has compacted a log by keys, it is indexed again.
//
// One goroutine of the Set indexes the partitions that this broker leads, if their topics record subjects. It visits a
// partition after a change, and in a sweep every 30 seconds. Other partitions are indexed by the first request that needs
// them. For the evicted records of a tiered log, searches use the indexes in the bucket (floor.go).
//
// # Records of one subject
//
// subjectindex reads the logs of topics that record subjects, soon after the records are written. Its files below index
// say which records have a subject. Each covers 262,144 offsets. Searches leave removed records out, and counts
// intersect bitmaps (removal.Tally). A log that was compacted by keys is indexed again.
//
// Repeated requests continue the work of earlier ones: counts, gets and queues borrow their Readers from a pool (pool.go),
// and the number of subjects follows the new and the deleted records (census.go). Both stay in memory only while in use.
package subjectindex

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/runningsum"
)

const (
	// followTick is how often the Set visits the partitions that have changed.
	followTick = time.Second
	// sweepTicks is the number of ticks between two sweeps, which visit all indexes. A sweep releases unused memory, and
	// finds the changes that a partition does not report, such as the retention of a storage plugin.
	sweepTicks = 30
	// idleSweeps is the number of sweeps after which an unused index releases its memory.
	idleSweeps = 10
)

// Set holds the indexes of all partitions that were asked for.
type Set struct {
	fs      vfs.FS
	dir     string
	log     *slog.Logger
	records record.Offset // offsets in a range
	stop    func()        // ends the task of Follow
	tasks   sync.WaitGroup
	due     runningsum.Sum[storage.Partition] // marks the indexes to visit; its counts are zero

	mu      sync.Mutex
	indexes map[storage.Partition]*Index
}

// NewSet returns a set that has its files in dir, a directory of its own.
func NewSet(fsys vfs.FS, dir string, log *slog.Logger) *Set {
	return &Set{fs: fsys, dir: dir, log: log, records: rangeRecords, stop: func() {}, indexes: make(map[storage.Partition]*Index)}
}

// Of returns the index of a partition. It is the same one in each call.
func (s *Set) Of(p *commitlog.Partition) *Index {
	s.mu.Lock()
	defer s.mu.Unlock()
	x := s.indexes[p.Name]
	if x == nil || x.part != p {
		x = &Index{
			part: p, set: s, dir: filepath.Join(s.dir, p.Name.TopicID, strconv.Itoa(int(p.Name.ID))), records: s.records, updateMu: make(chan struct{}, 1),
		}
		s.indexes[p.Name] = x
		s.due.Mark(p.Name)
	}
	return x
}

// all returns all indexes.
func (s *Set) all() []*Index {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Values(s.indexes))
}

// Topic is a topic that records subjects.
type Topic struct {
	ID         string
	Partitions []*commitlog.Partition // those that are open, and that this broker leads
}

// Follow starts to index topics soon after their records are written. It calls changed every second until Close. The first
// call must return all these topics, because Follow removes the files of the others. Later calls need to return only the
// topics that may have further partitions. Call Follow at most once.
func (s *Set) Follow(changed func() []Topic) {
	ctx, stop := context.WithCancel(context.Background())
	s.stop = stop
	s.tasks.Go(func() {
		topics := changed()
		s.removeOthers(topics)
		s.look(ctx, topics, false)
		for tick := 1; backoff.AwaitTick(ctx, followTick); tick++ {
			s.look(ctx, changed(), tick%sweepTicks == 0)
		}
	})
}

// removeOthers removes the files of topics that do not exist any more, or do not record subjects.
func (s *Set) removeOthers(topics []Topic) {
	entries, _ := s.fs.ReadDir(s.dir) // an error will be reported when an index writes its files
	exists := make(map[string]bool, len(topics))
	for _, t := range topics {
		exists[t.ID] = true
	}
	for _, e := range entries {
		if !exists[e.Name()] {
			_ = s.fs.RemoveAll(filepath.Join(s.dir, e.Name()))
		}
	}
}

// look adds the indexes of topics, and visits the indexes that are due.
func (s *Set) look(ctx context.Context, topics []Topic, isSweep bool) {
	for _, t := range topics {
		for _, p := range t.Partitions {
			s.Of(p)
		}
	}
	if isSweep {
		for _, x := range s.all() {
			s.due.Mark(x.part.Name)
		}
	}
	s.due.Total(func(name storage.Partition, m runningsum.Marker) (_ runningsum.Counts, isDone bool) {
		s.mu.Lock()
		x := s.indexes[name]
		s.mu.Unlock()
		if x == nil {
			return runningsum.Counts{}, true
		}
		x.part.Arm(m) // the sweeps cover a partition that does not report all changes
		return runningsum.Counts{}, s.visit(ctx, x, isSweep)
	})
}

// visit brings an index up to date. It returns false if work remains for the next tick.
func (s *Set) visit(ctx context.Context, x *Index, isSweep bool) (isDone bool) {
	if x.part.IsClosed() || errors.Is(x.part.Log().Stats().Down, logio.ErrClosed) {
		s.drop(ctx, x)
		return true
	}
	if isSweep { // also while look keeps failing
		x.sweepSearches()
	}
	err := x.look(ctx)
	if err == nil && isSweep {
		err = x.sweep(ctx)
	}
	if err == nil {
		x.fault = ""
		return !x.isBehind()
	}
	if ctx.Err() == nil && err.Error() != x.fault {
		s.log.Warn("records are not indexed by subject; will retry", "partition", x.part.Name.Address(), "err", err)
	}
	x.fault = err.Error()
	return false
}

// drop removes the index of a deleted topic.
func (s *Set) drop(ctx context.Context, x *Index) {
	if x.lock(ctx) != nil {
		return
	}
	x.closed = true
	x.unlock()
	s.mu.Lock()
	if s.indexes[x.part.Name] == x {
		delete(s.indexes, x.part.Name)
	}
	s.mu.Unlock()
	_ = s.fs.RemoveAll(x.dir)
	_ = s.fs.Remove(filepath.Dir(x.dir)) // fails while other partitions have files
}

// closeTimeout limits how long Close writes files. Records that are in none are read from the log again.
const closeTimeout = 2 * time.Second

// Close writes the newest ranges, so that the next start need not read their records again. The partitions must still
// be open. Requests that are still running return an error.
func (s *Set) Close() {
	s.stop()
	s.tasks.Wait()
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	for _, x := range s.all() {
		if x.lock(ctx) != nil {
			continue
		}
		if err := x.release(ctx); err != nil {
			s.log.Warn("subject index was not saved; the next start builds it again", "partition", x.part.Name.Address(), "err", err)
		}
		x.closed = true
		x.unlock()
	}
}
