// Package budget limits the memory that many connections use together. Each connection has a Share and reports its use.
// If the sum exceeds the maximum, Over wakes the code that frees memory.
package budget

import "sync/atomic"

// Step is the unit in bytes in which a Share is counted. Connections with less to send cost no atomic operation.
const Step = 64 << 10

// Budget is the sum of all shares. Its methods are safe for concurrent use.
type Budget struct {
	used atomic.Int64
	max  atomic.Int64
	over chan struct{} // one element: the maximum is exceeded
}

// New returns a budget of 0; see SetMax.
func New() *Budget { return &Budget{over: make(chan struct{}, 1)} }

// SetMax changes how many bytes may be used.
func (b *Budget) SetMax(bytes int64) { b.max.Store(bytes) }

// Exceeded reports whether more than the maximum is used.
func (b *Budget) Exceeded() bool { return b.used.Load() > b.max.Load() }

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
	}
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
	if s.Of.used.Add(int64(more)); more > 0 && s.Of.Exceeded() {
		select {
		case s.Of.over <- struct{}{}:
		default: // the element is still there
		}
	}
}

// Counted returns how many bytes of the budget the connection uses.
func (s *Share) Counted() int { return s.counted }
