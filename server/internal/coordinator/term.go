package coordinator

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// term is the time in which one Coordinator runs the groups of a home. It lies within one leadership of that partition.
//
// It also ends when the replicas do not confirm an entry. The broker may then have been replaced without notice, and
// its state in memory may differ from the log. Retrying the entry was rejected, because such a broker would go on
// delivering.
type term struct {
	log   *commitlog.Partition
	since record.Epoch // of the leadership
}

// holds reports whether the leadership lasts, and returns a channel that is closed when that may have changed.
func (t *term) holds() (bool, <-chan struct{}) {
	l := t.log.Leadership()
	return l.Leads && l.Since == t.since, l.Changed
}

// ErrMoved is the error of a request that has reached a former coordinator. The request had no effect.
var ErrMoved = errcode.New(errcode.StorageUnavailable, "the consumer groups are moving to another broker, or wait for replicas of "+topicName, "try again")

var (
	errShuttingDown = errcode.New(errcode.ShuttingDown, "the server is going down", "try again when it is back")
	errUnconfirmed  = errcode.New(errcode.StorageUnknown, "the replicas of "+topicName+" have not confirmed the change", "it may or may not be stored; try again")
	// errNoTerm means that the log of the groups is open, but this broker cannot write it now.
	errNoTerm = errors.New(topicName + " cannot be written")
)

// LeaderCheck is how often the leaders of __groups are looked up. It is a lookup in memory. A notification would need
// the partition, which may not exist or be offline.
const LeaderCheck = 100 * time.Millisecond

// address names the partition with the state of the groups.
func (c *Coordinator) address() string { return fmt.Sprintf("%s/%d", topicName, c.home.ID()) }

// awaitRole returns when this broker has to run the groups: when it leads their home, or has no cluster. It returns
// false if the coordinator is closed.
func (c *Coordinator) awaitRole() bool {
	for {
		leader, moved := c.home.Leader()
		if leader == c.broker.ID() || !c.broker.InCluster() {
			return true
		}
		select {
		case <-moved:
		case <-c.ctx.Done():
			return false
		}
	}
}

// beginTerm returns when all entries of earlier terms are below the high watermark, or will never appear.
func (c *Coordinator) beginTerm() error {
	if !c.broker.InCluster() {
		return nil
	}
	p, err := c.journal.partition(c.ctx)
	if err != nil {
		return err
	}
	l := p.Leadership()
	if !l.Leads {
		return fmt.Errorf("%w: %w", errNoTerm, commitlog.ErrNotLeader)
	}
	c.term.Store(&term{p, l.Since})
	fault := p.Refresh(c.ctx)
	if fault == nil {
		fault = c.Confirm(c.ctx) // an earlier term within the same leadership may have entries in flight
	}
	if fault != nil {
		return fmt.Errorf("%w: %w", errNoTerm, fault)
	}
	return nil
}

// isReplicated reports whether other brokers can take the groups over.
func (c *Coordinator) isReplicated() bool {
	t := c.term.Load()
	return t != nil && t.log.IsReplicated()
}

// Confirm returns nil if no other broker ran the groups at the time of the call, and all earlier changes are stored. A
// broker that was paused may have lost the role without notice. So call Confirm before an action that the leader epoch
// does not fence, such as a change of the metadata. It costs one write, if __groups has several replicas.
func (c *Coordinator) Confirm(ctx context.Context) *errcode.Error {
	if !c.isReplicated() {
		return nil
	}
	err := c.journal.flush(ctx)
	if err == nil {
		return nil
	}
	return errcode.Wrap(errcode.StorageUnavailable, err, "the consumer groups are not available: "+err.What, "try again")
}

// checkRole works like Confirm for a request that reads positions. While the broker is certainly registered, it
// asks the followers instead of writing an entry.
func (c *Coordinator) checkRole(ctx context.Context) *errcode.Error {
	switch t := c.term.Load(); {
	case t == nil || !c.Runs() || !t.log.IsReplicated():
	case t.log.MayBeBehind():
		return c.Confirm(ctx)
	default:
		fault := t.log.RefreshLeader(ctx)
		if holds, _ := t.holds(); fault != nil || !holds {
			return ErrMoved
		}
	}
	return nil
}

// overdueCheck is how often a coordinator looks for entries that have waited too long.
const overdueCheck = 250 * time.Millisecond

// probeEvery is how often a coordinator without contact to the metadata store checks that its replicas still follow it.
const probeEvery = time.Second

// watchTerm ends the term when the leadership has ended, or when an entry waits too long for replicas.
func (c *Coordinator) watchTerm(t *term) {
	tick := time.NewTicker(overdueCheck)
	defer tick.Stop()
	var probed time.Time
	for {
		holds, changed := t.holds()
		switch {
		case !holds:
			c.endTerm(commitlog.ErrNotLeader)
		case t.log.IsReplicated() && c.journal.isOverdue():
			c.endTerm(errUnconfirmed)
		case t.log.MayBeBehind() && time.Since(probed) > probeEvery:
			probed = time.Now()
			c.journal.enqueue("", entry.Entry{}, func(*errcode.Error) {}) // a failure ends the term
		}
		select {
		case <-changed:
		case <-tick.C:
		case <-c.ctx.Done():
			return
		}
	}
}

// noteFailure ends the term after a failed write, unless the cause is the entry or the local disk.
func (c *Coordinator) noteFailure(err *errcode.Error) {
	if err.Code != errcode.TooLarge && err.Code != errcode.StorageFull && c.isReplicated() {
		c.endTerm(err)
	}
}

// endTerm stops all work of a coordinator that runs the groups. It does not block; package roster replaces it.
func (c *Coordinator) endTerm(reason error) {
	if c.Runs() {
		c.cancel(ErrMoved)
		c.log.Info("this broker stops running the consumer groups", "partition", c.address(), "reason", reason)
	}
}

// ended returns why the coordinator accepts no requests any more, or nil.
func (c *Coordinator) ended() *errcode.Error {
	if c.ctx.Err() == nil {
		return nil
	}
	return errcode.From(context.Cause(c.ctx), errcode.ShuttingDown)
}

// Replaced returns a channel that is closed when the term has ended and the home has another coordinator.
func (c *Coordinator) Replaced() <-chan struct{} { return c.replaced }

// Stopped returns a channel that is closed when the term has ended, and all its entries precede those of a later one.
func (c *Coordinator) Stopped() <-chan struct{} { return c.journal.stopped }

// Retire ends all memberships after the term, so that the clients join at the next coordinator, which must exist.
func (c *Coordinator) Retire() {
	close(c.replaced)
	for _, g := range c.all() {
		g.mu.Lock()
		for _, m := range g.members {
			m.Moved(g.meta.Name)
		}
		clear(g.members)
		if g.share != nil {
			for _, m := range g.share.consumers {
				m.left = true
				m.finished.Store(true)
			}
			clear(g.share.consumers)
		}
		g.mu.Unlock()
	}
}
