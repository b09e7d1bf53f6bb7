package coordinator

import (
	"context"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// ErrMoved is the error of a request that has reached a former coordinator. The request had no effect.
var ErrMoved = errcode.New(errcode.StorageUnavailable, "the consumer groups are moving to another broker, or wait for replicas of "+topicName, "try again")

var (
	errShuttingDown = errcode.New(errcode.ShuttingDown, "the server is going down", "try again when it is back")
	errUnconfirmed  = errcode.New(errcode.StorageUnknown, "the replicas of "+topicName+" have not confirmed the change", "it may or may not be stored; try again")
)

// LeaderCheck is how often the leaders of __groups are looked up. It is a lookup in memory. A notification would need
// the partition, which may not exist or be offline.
const LeaderCheck = 100 * time.Millisecond

// Confirm returns nil if no other broker ran the groups at the time of the call, and all earlier changes are stored. See
// statelog.Log.Confirm for when to call it.
func (c *Coordinator) Confirm(ctx context.Context) *errcode.Error { return c.env.stateLog.Confirm(ctx) }

// Replaced returns a channel that is closed when the term has ended and the home has another coordinator.
func (c *Coordinator) Replaced() <-chan struct{} { return c.replaced }

// Stopped returns a channel that is closed when the term has ended, and all its entries precede those of a later one.
func (c *Coordinator) Stopped() <-chan struct{} { return c.env.stateLog.Stopped() }

// Retire ends all memberships after the term, so that the clients join at the next coordinator, which must exist.
func (c *Coordinator) Retire() {
	close(c.replaced)
	for _, g := range c.groups.all() {
		g.mu.Lock()
		g.kinds.endLocked(ending{cause: termEnded})
		if g.share != nil {
			g.share.retireLocked()
		}
		g.mu.Unlock()
	}
}
