package logdir

import (
	"container/list"
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
)

// Budget limits the open segments of one or more directories, for writers and readers. A caller reserves a descriptor
// before it opens a file (Dir.makeRoom). At the limit, the caller frees the least recently used descriptor. A reader's
// file is closed at once. A writer's log is parked: it is synced, its file is closed, and it can be opened again
// without a scan.
//
// The files of a store in memory are pinned. They count too, but they are never closed and never wait for a descriptor.
// At least a quarter of the budget always remains for other stores.
//
// Two kinds of descriptors can exceed the limit. Up to 16 descriptors that plugins have just sent are not counted. A
// roll does not wait for a descriptor, because it already holds one.
//
// All stores share one budget and one list, for readers and writers. Separate budgets were rejected, because one of
// them would always have the wrong size.
type Budget struct {
	limit int // number of descriptors allowed
	mu    sync.Mutex
	used  int           // number of descriptors reserved
	kept  int           // reserved descriptors of pinned segments. Invariant: kept <= used.
	lru   list.List     // segments (*segment) with an open file that is not pinned, most recently used first
	freed chan struct{} // closed and replaced when used falls
}

// NewBudget returns a Budget of limit descriptors. A limit of 0 means 1024.
func NewBudget(limit int) *Budget {
	if limit == 0 {
		limit = openFilesDefault
	}
	return &Budget{limit: limit}
}

// overLocked returns by how many descriptors the limit is exceeded. A negative result is the number of free ones.
func (c *Budget) overLocked() int {
	return c.used - c.kept - max(c.limit-c.kept, c.limit/4, 1)
}

// reserve reserves a descriptor even if the limit is reached. The caller must then call unreserve, put or pin.
func (c *Budget) reserve() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.used++
}

// unreserve returns a reservation that was not used.
func (c *Budget) unreserve() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.freeLocked()
}

func (c *Budget) freeLocked() {
	c.used--
	if c.freed != nil {
		close(c.freed)
		c.freed = nil
	}
}

// tryReserve reserves a descriptor if one is free or if a reader's file can be closed. Otherwise it returns a log to
// park, or nil, and a channel that is closed when a descriptor becomes free. The returned log counts as recently used,
// so that the next call returns another one. With keep, for pinned files, tryReserve always succeeds.
func (c *Budget) tryReserve(keep bool) (ok bool, idle *Log, freed <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if keep {
		c.used++
		return true, nil, nil
	}
	for e := c.lru.Back(); e != nil && c.overLocked() >= 0; {
		s := e.Value.(*segment)
		before := e.Prev()
		switch {
		case s.refs > 0:
		case s.writer == nil:
			c.closeLocked(s)
		case idle == nil:
			idle = s.writer
			c.lru.MoveToFront(e)
		}
		if idle != nil {
			break
		}
		e = before
	}
	if c.overLocked() < 0 {
		c.used++
		return true, nil, nil
	}
	if c.freed == nil {
		c.freed = make(chan struct{})
	}
	return false, idle, c.freed
}

// acquire returns the open file of s for reading. The caller must then call release. It returns false if the plugin
// must open the file first.
func (c *Budget) acquire(s *segment) (vfs.File, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s.file == nil || s.gone {
		return nil, false
	}
	s.refs++
	c.touchLocked(s)
	return s.file, true
}

// touch marks s as recently used after its writer has used it.
func (c *Budget) touch(s *segment) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.touchLocked(s)
}

func (c *Budget) touchLocked(s *segment) {
	if s.elem != nil {
		c.lru.MoveToFront(s.elem)
	}
}

// put stores f as the file of s. The caller has reserved a descriptor for f. If another reader has already stored a
// file, put closes f. It returns the stored file, and the caller must call release. If s was removed from its log or
// parked in the meantime, put closes f and returns false.
func (c *Budget) put(s *segment, f vfs.File, keep bool) (vfs.File, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s.gone || s.parked || s.file != nil {
		_ = f.Close()
		c.freeLocked()
	} else {
		c.placeLocked(s, f, keep)
	}
	if s.gone || s.parked {
		return nil, false
	}
	s.refs++
	return s.file, true
}

// pin stores f as the file with which the log l writes s. The caller has reserved a descriptor for f.
func (c *Budget) pin(s *segment, f vfs.File, l *Log) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s.writer = l
	s.parked = false
	c.placeLocked(s, f, l.dir.pinned())
}

func (c *Budget) placeLocked(s *segment, f vfs.File, keep bool) {
	s.file = f
	s.kept = keep
	if keep {
		c.kept++
		return
	}
	s.elem = c.lru.PushFront(s)
}

// displaceLocked removes the file from s. The file's descriptor stays reserved.
func (c *Budget) displaceLocked(s *segment) {
	if s.kept {
		c.kept--
	} else {
		c.lru.Remove(s.elem)
	}
	s.file = nil
	s.elem = nil
	s.kept = false
}

// unpin ends the writer's use of s. Readers can use the file until its descriptor is needed.
func (c *Budget) unpin(s *segment) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s.writer = nil
	c.evictLocked()
}

// detach removes the writer's file from s, so that the log can be parked. The caller must close the file and call
// unreserve. It returns false if s has no file or readers use it.
func (c *Budget) detach(s *segment) (vfs.File, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s.refs > 0 || s.gone || s.file == nil {
		return nil, false
	}
	f := s.file
	s.writer = nil
	s.parked = true
	c.displaceLocked(s)
	return f, true
}

func (c *Budget) release(s *segment) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s.refs--
	if s.refs == 0 && s.gone {
		c.closeLocked(s)
	}
	c.evictLocked()
}

// forget closes the file of s as soon as no reader uses it. Afterwards the segment cannot be read.
func (c *Budget) forget(s *segment) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s.gone = true
	s.writer = nil
	if s.refs == 0 {
		c.closeLocked(s)
	}
}

// evictLocked closes unused files of readers while the limit is exceeded, for example after a roll.
func (c *Budget) evictLocked() {
	for e := c.lru.Back(); e != nil && c.overLocked() > 0; {
		s := e.Value.(*segment)
		before := e.Prev()
		if s.refs == 0 && s.writer == nil {
			c.closeLocked(s)
		}
		e = before
	}
}

func (c *Budget) closeLocked(s *segment) {
	if s.file == nil {
		return
	}
	_ = s.file.Close() // the file is synced or no longer needed
	c.displaceLocked(s)
	c.freeLocked()
}

// descriptorPause is the time between two searches for an idle log. Logs do not signal when they become idle.
const descriptorPause = 5 * time.Millisecond

// makeRoom reserves a descriptor and parks logs if needed. If no descriptor becomes free, it returns ErrNoDescriptor
// when ctx ends. In a fenced directory it returns ErrFenced at once, because no log can be parked there.
func (d *Dir) makeRoom(ctx context.Context) error {
	for tries := 0; ; tries++ {
		ok, idle, freed := d.files.tryReserve(d.pinned())
		if ok {
			return nil
		}
		if err := ctx.Err(); err != nil {
			return fmt.Errorf("%w: %w", logio.ErrNoDescriptor, err)
		}
		if err := d.fenceErr(); err != nil {
			return err
		}
		switch {
		case idle == nil:
		case idle.dir != d:
			idle.dir.parkForOthers(idle)
			idle = nil // the other directory parks the log in the background; wait for it below
		case idle.park(ctx):
			continue
		}
		if idle != nil && tries%d.files.limit != d.files.limit-1 {
			continue // try the next idle log without a pause
		}
		pause := time.NewTimer(descriptorPause)
		select {
		case <-freed:
		case <-pause.C:
		case <-ctx.Done():
		}
		pause.Stop()
	}
}

// sharedParking tracks the parking of a directory's logs for other directories with the same Budget.
type sharedParking struct {
	work   sync.WaitGroup
	busy   bool // a log is being parked; at most one at a time; guarded by Dir.mu
	closed bool // guarded by Dir.mu
}

// parkForOthers parks l, a log of d, because another directory needs the descriptor. It does this in a goroutine of d,
// so that the other directory does not wait for d's disk or plugin.
func (d *Dir) parkForOthers(l *Log) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.parking.busy || d.parking.closed || d.fence != nil {
		return
	}
	d.parking.busy = true
	d.parking.work.Go(func() {
		l.park(context.Background())
		d.mu.Lock()
		defer d.mu.Unlock()
		d.parking.busy = false
	})
}
