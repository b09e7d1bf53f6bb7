package kafka

import (
	"math/bits"
	"sync"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/internal/system/wake"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
	"github.com/trunkline-mq/trunkline/server/internal/runningsum"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

// memory counts the bytes of a connection's requests and answers.
type memory struct {
	changed runningsum.Trigger // fired when share changes

	freed chan struct{} // one element: used has fallen

	mu     sync.Mutex
	share  budget.Share
	used   int
	kept   int // between fetches; only share counts them, because no answer frees them
	lent   int // to stalled partitions; share does not count them
	closed bool
}

// add counts bytes, which may be negative, and returns the sum.
func (m *memory) add(bytes int) int {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.used += bytes; !m.closed {
		m.share.Set(m.used + m.kept)
		m.changed.Fire()
	}
	if bytes < 0 {
		wake.Raise(m.freed)
	}
	return m.used
}

// keep sets how many bytes the connection keeps between fetches.
func (m *memory) keep(bytes int) {
	m.mu.Lock()
	m.kept = bytes
	m.mu.Unlock()
	m.add(0)
}

func (m *memory) close() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.closed = true
	m.share.Set(0)
	m.changed.Fire()
}

// lend counts the bytes of a stalled partition's queue, or returns nil if there is no room.
func (m *memory) lend(bytes, limit int) handle.Owner {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.lent+bytes > limit || !m.share.Of.Borrow(bytes) {
		return nil
	}
	m.lent += bytes
	return loan{m, bytes}
}

type loan struct {
	of    *memory
	bytes int
}

// Free implements handle.Owner.
func (l loan) Free() {
	l.of.mu.Lock()
	defer l.of.mu.Unlock()
	l.of.share.Of.Repay(l.bytes)
	l.of.lent -= l.bytes
}

// frame holds the bytes of a request. Partitions write large batches from there, so it can have several users.
type frame struct {
	bytes    []byte
	users    atomic.Int32
	queuedIn *budget.Budget // counts it after its connection; may be nil
}

// frames has a pool for each power of two up to 16 MiB.
var frames [25]sync.Pool

// newFrame returns an empty frame with one user and room for size bytes, which must be positive.
func newFrame(size int) (f *frame) {
	if class := bits.Len(uint(size - 1)); class < len(frames) {
		f, _ = frames[class].Get().(*frame)
		size = 1 << class
	}
	if f == nil {
		f = &frame{bytes: make([]byte, 0, size)}
	}
	f.users.Store(1)
	return f
}

// leave is Free for the connection. A stalled partition keeps the frame beyond its answer.
func (f *frame) leave(b *budget.Budget) {
	if f.users.Load() > 1 {
		f.queuedIn = b
		b.AddQueued(cap(f.bytes))
	}
	f.Free()
}

// Free implements handle.Owner.
func (f *frame) Free() {
	if f.users.Add(-1) > 0 {
		return
	}
	f.queuedIn.AddQueued(-cap(f.bytes))
	f.queuedIn = nil
	if class := bits.Len(uint(cap(f.bytes) - 1)); class < len(frames) {
		f.bytes = f.bytes[:0]
		frames[class].Put(f)
	}
}
