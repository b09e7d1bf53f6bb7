package coordinator

import (
	"context"
	"errors"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// ErrMoved is the error of a request that has reached a former coordinator. The request had no effect.
var ErrMoved = errcode.New(errcode.StorageUnavailable, "the consumer groups are moving to another broker, or wait for replicas of "+topicName, "try again")

var (
	errShuttingDown = errcode.New(errcode.ShuttingDown, "the server is shutting down", "try again when it is back")
	errUnconfirmed  = errcode.New(errcode.StorageUnknown,
		"the replicas of "+topicName+" have not confirmed the change", "it may or may not be stored; try again")
)

// LeaderCheck is how often the leaders of __groups are looked up. It is a lookup in memory. A notification would need
// the partition, which may not exist or be offline.
const LeaderCheck = 100 * time.Millisecond

// Confirm returns nil if no other broker ran the groups at the time of the call, and all earlier changes are stored.
// See statelog.Log.Confirm for when to call it.
func (c *Coordinator) Confirm(ctx context.Context) *errcode.Error { return c.env.stateLog.Confirm(ctx) }

// Replaced returns a channel that is closed when the term has ended and the coordinator partition has another
// coordinator.
func (c *Coordinator) Replaced() <-chan struct{} { return c.replaced }

// Stopped returns a channel that is closed when the term has ended, and all its entries precede those of a later one.
func (c *Coordinator) Stopped() <-chan struct{} { return c.env.stateLog.Stopped() }

// Retire ends all memberships after the term, so that the clients join at the next coordinator, which must exist.
func (c *Coordinator) Retire() {
	close(c.replaced)
	for _, g := range c.groups.all() {
		g.mu.Lock()
		g.kinds.endLocked(ending{cause: termEnded})
		g.delivery.retireLocked()
		g.mu.Unlock()
	}
}

// Loaded returns a channel that is closed when the coordinator begins to run the groups.
func (c *Coordinator) Loaded() <-chan struct{} { return c.env.stateLog.Serving() }

// Runs reports whether this broker runs the groups, and has loaded them.
func (c *Coordinator) Runs() bool { return c.env.stateLog.Runs() }

// Wait waits until the groups are loaded.
func (c *Coordinator) Wait(ctx context.Context) *errcode.Error { return c.env.awaitLoaded(ctx) }

// awaitLoaded waits until the groups are loaded.
func (env *environment) awaitLoaded(ctx context.Context) *errcode.Error {
	select {
	case <-env.stateLog.Serving():
		return env.stateLog.Ended()
	default:
	}
	ctx, cancel := context.WithTimeout(ctx, loadWait)
	defer cancel()
	for {
		select {
		case <-env.stateLog.Serving():
			return env.stateLog.Ended()
		case <-time.After(roleWait):
			if leader, _ := env.partition.Leader(); leader != env.broker.ID() {
				return ErrMoved
			}
		case <-ctx.Done():
			if env.stateLog.IsReplicated() {
				return errcode.Wrap(errcode.StorageUnavailable, ErrLoading, ErrLoading.Error(),
					"try again; CLUSTER INFO shows whether "+topicName+" lacks replicas")
			}
			return errcode.Wrap(errcode.StorageUnavailable, ErrLoading, ErrLoading.Error(), "try again; the server's log says what they wait for")
		}
	}
}

// ErrLoading is the cause of the error of Wait after loadWait.
var ErrLoading = errors.New("the consumer groups are not loaded yet")

// roleWait is how long a request waits for this broker to become the coordinator. The broker that has sent the request
// may have seen the election first.
const roleWait = 500 * time.Millisecond

// loadWait is how long a request waits for the groups after a start.
const loadWait = 5 * time.Second
