package replication

import (
	"context"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

const (
	// balanceAfter is how long the preferred leader must be in sync before it leads again.
	balanceAfter = 30 * time.Second
	// balanceParallel limits the handovers to preferred leaders and faster disks. Publishes wait during a handover, so no
	// more of them begin than the next write to the metadata store can complete.
	balanceParallel = catalog.PartChangesMax
)

// balanceTimer measures how long the preferred leader has been ready to take over. The partition may rest meanwhile.
type balanceTimer struct {
	preferred replica.Incarnation // the zero value: the timer is stopped
	since     time.Time
}

// observe reports whether a handover to the preferred leader is due, and then begins the wait for the next attempt.
func (t *balanceTimer) observe(preferred replica.Incarnation, now time.Time) (isDue bool) {
	isSame := preferred == t.preferred
	if isSame && !t.hasExpired(now) {
		return false
	}
	*t = balanceTimer{preferred, now}
	return isSame
}

func (t *balanceTimer) hasExpired(now time.Time) bool {
	return t.preferred != replica.Incarnation{} && now.Sub(t.since) > balanceAfter
}

// preferredSuccessor returns the preferred leader if it is ready to take over from this broker, or the zero value.
func (d *driver) preferredSuccessor() replica.Incarnation {
	m := d.part.m
	a := d.part.assignment.Load()
	if a.Leader != d.self || d.part.topic.Load().Sticky || a.Target != nil {
		return replica.Incarnation{}
	}
	preferred, inSync := a.Entry(a.Replicas[0])
	if !inSync || preferred == d.self || !m.lives(preferred) {
		return replica.Incarnation{}
	}
	if s := m.opt.Survey(); s != nil && !slices.Contains(s.Dependable, preferred) {
		return replica.Incarnation{}
	}
	return preferred
}

// reviewBalance queues a handover to the preferred leader when it is due.
func (d *driver) reviewBalance(now time.Time) {
	if d.leading.balance.observe(d.preferredSuccessor(), now) {
		d.queueHandover()
	}
}

func (d *driver) queueHandover() {
	due := &d.part.m.due
	due.balances.add(d.part.id)
	due.balance.Raise()
}

// balance carries out the queued handovers, until ctx ends.
func (m *Manager) balance(ctx context.Context) {
	var handovers errgroup.Group
	handovers.SetLimit(balanceParallel)
	for m.due.balance.Wait(ctx, time.After(time.Hour)) {
		for id := range m.due.balances.drain() {
			handovers.Go(func() error {
				m.handOverQueued(id)
				return nil
			})
		}
	}
	_ = handovers.Wait() // they return no errors
}

func (m *Manager) handOverQueued(id catalog.PartID) {
	d := m.driver(id)
	if d == nil || !m.isLeased() {
		return
	}
	done := make(chan struct{})
	isRunning := d.spawn(func() {
		defer close(done)
		if preferred := d.preferredSuccessor(); preferred != (replica.Incarnation{}) {
			d.handOverIfBetter(handover{reason: "the preferred leader is in sync", to: preferred, drain: drainTime})
		}
		d.leaveSlowDisk()
	})
	if isRunning {
		<-done
	}
}
