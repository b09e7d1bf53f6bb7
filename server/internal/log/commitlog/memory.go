package commitlog

import (
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/budget"
)

// queueMemory has sums over the write groups of a partition. They grow only with writeQueue.mu held.
type queueMemory struct {
	held    atomic.Int64 // of groupMemory.held
	counted atomic.Int64 // of groupMemory.counted
}

// budgetRetry is the pause before a publisher looks for room in the budget again.
const budgetRetry = 5 * time.Millisecond

// Budget returns the broker's budget for memory, which may be nil.
func (p *Partition) Budget() *budget.Budget { return p.cfg.Budget }

// hasMemory reports whether the budget has room for more bytes in the queue. Small writes to a partition without a backlog
// always have.
func (q *writeQueue) hasMemory(bytes int) bool {
	hasBacklog := q.memory.counted.Load() > 0
	return !hasBacklog && bytes < budget.Step || q.cfg.Budget.HasQueueRoom(hasBacklog)
}

// count sets the bytes with which a write group counts in the budget.
func (q *writeQueue) count(g *writeGroup, bytes int) {
	if more := bytes/budget.Step*budget.Step - g.counted; more != 0 {
		g.counted += more
		q.memory.counted.Add(int64(more))
		q.cfg.Budget.AddQueued(more)
	}
}

// SetAdmit works like the method of logdir.Reader. Other readers learn the size of a batch only when they have it.
func SetAdmit(r Reader, admit func(bytes int) error) {
	if routed, ok := r.(*routedReader); ok {
		r = routed.Reader
	}
	if files, ok := r.(interface{ SetAdmit(func(bytes int) error) }); ok {
		files.SetAdmit(admit)
	}
}
