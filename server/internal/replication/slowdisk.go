package replication

import (
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// A broker whose disk is slow hands over its leaderships, and the leaders leave it out of the in-sync sets. Package
// cluster/slowdisk finds such brokers, and package replica has the rule for the sets.

// Resurvey reports that Options.Survey has a new result.
func (m *Manager) Resurvey() { m.due.ticks.Store(true) }

// applySurvey passes a new survey to the state machine. Commits of a lazy topic do not wait for disks, so it gets none.
func (d *driver) applySurvey() {
	s := d.part.m.opt.Survey()
	if d.part.topic.Load().isLazy() {
		s = nil
	}
	if s != d.leading.survey {
		d.leading.survey = s
		d.step(replica.Surveyed{Survey: s})
	}
}

// fasterSuccessors returns the in-sync replicas that could take over because this leader's disk is slow, in the order
// of their turns. A move that keeps this replica chooses the leader itself.
func (d *driver) fasterSuccessors() (all []replica.Incarnation) {
	s, a := d.part.m.opt.Survey(), d.part.assignment.Load()
	if !s.IsSlow(d.self.Broker) || a.Leader != d.self || slices.Contains(a.Target, d.self.Broker) {
		return nil
	}
	for {
		next := a.Successor(func(one replica.Incarnation) bool {
			return slices.Contains(s.Dependable, one) && !slices.Contains(all, one)
		})
		if next == (replica.Incarnation{}) {
			return all
		}
		all = append(all, next)
	}
}

// reviewSlowDisk queues a handover while this leader's disk is slow. It reports whether one is pending.
func (d *driver) reviewSlowDisk(now time.Time) (pending bool) {
	if len(d.fasterSuccessors()) == 0 {
		return false
	}
	if now.Sub(d.leading.yielded) > searchPause {
		d.leading.yielded = now
		d.queueHandover()
	}
	return true
}

// leaveSlowDisk hands over to the first faster replica that is fit to lead.
func (d *driver) leaveSlowDisk() {
	for _, next := range d.fasterSuccessors() {
		if d.leads() {
			d.handOverIfBetter(handover{reason: "its disk is slow", to: next, drain: d.part.m.opt.drainMax()})
		}
	}
}

// NeedsSlowReplicas reports whether a broker with a slow disk has yet to return to an in-sync set before another broker
// can stop.
func (m *Manager) NeedsSlowReplicas(stopping int32) bool {
	s := m.opt.Survey()
	return slices.ContainsFunc(m.allParts(), func(p *part) bool {
		a := p.assignment.Load()
		isLeftOut := func(broker int32) bool {
			_, inSync := a.Entry(broker)
			return !inSync && s.IsSlow(broker)
		}
		_, isAffected := a.Entry(stopping)
		return isAffected && len(a.InSync) <= a.InSyncWithoutSlow(p.settings().MinInSync) && slices.ContainsFunc(a.Replicas, isLeftOut)
	})
}

// CopiedBySlow implements commitlog.Driver.
func (d *driver) CopiedBySlow() (below record.Offset, isUrgent bool) {
	d.replica.Inspect(func(r *replica.Replica) { below, isUrgent = r.CopiedBySlow(time.Now()) })
	return below, isUrgent
}

// keepsUpAside reports whether this broker's disk is slow, and its replica could return to the in-sync set at once.
func (p *part) keepsUpAside() (keepsUp bool) {
	if d := p.active.Load(); d != nil && p.m.opt.Survey().IsSlow(d.self.Broker) {
		d.replica.Inspect(func(r *replica.Replica) { keepsUp = r.Unfetched() == 0 })
	}
	return keepsUp
}

// Backlog returns the number of partitions whose in-sync set lacks this broker, and the committed records that it lacks
// in them.
func (m *Manager) Backlog() (partitions int, records int64) {
	for _, p := range m.allParts() {
		if d := p.active.Load(); d != nil && !slices.Contains(p.assignment.Load().InSync, d.self) {
			partitions++
			d.replica.Inspect(func(r *replica.Replica) { records += r.Unfetched() })
		}
	}
	return partitions, records
}
