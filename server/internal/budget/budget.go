// Package budget limits the memory that all clients together make a broker hold. It counts three kinds:
//
//   - A connection reports the bytes that it has already as its Share. If their sum exceeds the maximum, Over wakes the
//     code that closes connections.
//   - Work that is about to allocate much waits for a Reservation first, which keeps the shares from getting there.
//   - Partitions count their queues, because these outlive requests and connections.
//
// A nil Budget has no limit.
//
// # One budget for memory
//
// Connections and partitions report what they hold to budget.Budget. Whatever is about to allocate much takes a
// budget.Reservation first: a Kafka request, an HTTP request, or a cursor (cursor/meter.go). A cursor without room
// drops its buffers, waits, and reads the batch again. So nothing waits while it has a reservation.
package budget

import (
	"math"
	"sync"
	"sync/atomic"
)

// Step is the unit in bytes in which a Share is counted. Connections with less to send cost no atomic operation.
const Step = 64 << 10

// Budget is safe for concurrent use.
type Budget struct {
	used   atomic.Int64 // by shares and loans
	queued atomic.Int64 // by partitions
	cached atomic.Int64 // the part of used that Caches have
	caches atomic.Int64 // number of Caches with bytes
	max    atomic.Int64
	over   chan struct{} // one element: the maximum is exceeded

	mu      sync.Mutex
	pools   [poolCount]pool
	waiters atomic.Int32 // in all pools; changed with mu held
}

// New returns a budget of 0; see SetMax.
func New() *Budget { return &Budget{over: make(chan struct{}, 1)} }

// SetMax changes how many bytes may be used.
func (b *Budget) SetMax(bytes int64) {
	b.max.Store(bytes)
	b.wake()
}

// Max returns how many bytes may be used.
func (b *Budget) Max() int64 {
	if b == nil {
		return math.MaxInt64
	}
	return b.max.Load()
}

// Exceeded reports whether more than the maximum is used.
func (b *Budget) Exceeded() bool { return b.used.Load() > b.max.Load() }

// IsNearlyExceeded reports whether a connection that can refuse more memory should do so, so that none is closed.
func (b *Budget) IsNearlyExceeded() bool { return b != nil && b.used.Load() > b.max.Load()/4*3 }

// Over gets an element when the maximum is exceeded.
func (b *Budget) Over() <-chan struct{} { return b.over }

// Borrow counts bytes that belong to no Share until Repay, and reports whether there was room. It uses only the lower
// half of the budget, because closing a connection does not free these bytes. A nil budget always has room.
func (b *Budget) Borrow(bytes int) bool {
	if b == nil {
		return true
	}
	for {
		used := b.used.Load()
		if used+int64(bytes) > b.max.Load()/2 {
			return false
		}
		if b.used.CompareAndSwap(used, used+int64(bytes)) {
			return true
		}
	}
}

// Repay ends the use of borrowed bytes.
func (b *Budget) Repay(bytes int) {
	if b != nil {
		b.used.Add(-int64(bytes))
		b.wake()
	}
}

// AddQueued counts bytes in the queues of partitions. They may be negative.
func (b *Budget) AddQueued(bytes int) {
	if b != nil {
		b.queued.Add(int64(bytes))
	}
}

// HasQueueRoom reports whether a partition may queue more. Those with a backlog stop earlier, so that stalled partitions
// leave room for the others.
func (b *Budget) HasQueueRoom(hasBacklog bool) bool {
	switch {
	case b == nil:
		return true
	case hasBacklog:
		return b.queued.Load() <= b.max.Load()/4
	}
	return b.queued.Load() <= b.max.Load()/2
}

// Share is the memory use of one connection. The lock of the connection guards it. Without a budget it counts nothing.
type Share struct {
	Of      *Budget
	counted int
}

// Set sets how many bytes the connection uses.
func (s *Share) Set(bytes int) {
	more := bytes/Step*Step - s.counted
	if more == 0 || s.Of == nil {
		return
	}
	s.counted += more
	s.Of.used.Add(int64(more))
	if more < 0 {
		s.Of.wake()
	} else if s.Of.Exceeded() {
		select {
		case s.Of.over <- struct{}{}:
		default: // the element is still there
		}
	}
}

// Counted returns how many bytes of the budget the connection uses.
func (s *Share) Counted() int { return s.counted }
