package commitlog

import (
	"time"
)

// stallTime is how long the writer may leave a full write group in the queue before the partition counts as stalled. A
// partition that takes write groups more often only makes its publishers wait.
const stallTime = 100 * time.Millisecond

const (
	// groupOverhead is roughly the memory of a write group without its records and runs, in bytes.
	groupOverhead = 1 << 10
	// waiterOverhead is the same for a run with its completion. The write group keeps that in memory after a timeout or a
	// disconnect, when the publisher no longer counts it.
	waiterOverhead = 512
)

// Lender is a Completion whose publisher also serves other partitions. It does not wait for room in a stalled
// partition as long as it can account for the memory of a longer queue.
type Lender interface {
	// Lend counts bytes against the publisher's limits until Free is called. It returns nil if they have no room.
	Lend(bytes int) Owner
}

// hasQueueRoomLocked reports whether the pending write group may join the full ones. Write groups with a loan do not
// count, so publishers that cannot lend still get their turn. It also starts the time after which the partition is
// stalled.
func (q *writeQueue) hasQueueRoomLocked() bool {
	if q.filled.IsZero() {
		q.filled = time.Now()
	}
	own := 0
	for _, g := range q.full {
		if g.loan == nil {
			own++
		}
	}
	return own < queueGroupsMax
}

// borrow makes room in a full queue by adding the pending write group beyond its limit. It reports whether the caller
// should try again.
func (q *writeQueue) borrow(from Lender) bool {
	q.mu.Lock()
	g := q.pending
	bytes := 0
	if g != nil {
		bytes = g.memory()
	}
	q.mu.Unlock()
	if g == nil {
		return true
	}
	loan := from.Lend(bytes)
	if loan == nil {
		return false
	}
	q.mu.Lock()
	unchanged := q.pending == g && g.memory() <= bytes
	if unchanged {
		q.count(g, 0)
		g.loan = loan
		q.full = append(q.full, g)
		q.pending = nil
	}
	q.mu.Unlock()
	if !unchanged {
		loan.Free()
	}
	return true
}

// memory returns the bytes that a queued write group uses. Its buffer from the pool may be much larger than its records.
func (g *writeGroup) memory() int {
	return groupOverhead + len(g.waiters)*waiterOverhead + max(g.size(), cap(g.buf)+g.kept)
}
