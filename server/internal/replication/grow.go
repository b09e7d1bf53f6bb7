package replication

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/replica"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// growEvery is the pause before replicas are added that could not be added before.
const growEvery = time.Second

// grow adds replicas to partitions that have fewer than their topic asks for, until ctx ends.
//
// The leader does this and not the controller. A single replica has no in-sync entry that counts, so only its broker
// can confirm that the log is open.
func (m *Manager) grow(ctx context.Context) {
	for m.growDue.wait(ctx, growEvery) {
		m.assignments.commit(ctx, m.planGrowth()...)
	}
}

// planGrowth returns the changes that add replicas. It also starts the partitions that have got their second one.
func (m *Manager) planGrowth() (changes []catalog.PartChange) {
	m.changing.Lock()
	defer m.changing.Unlock()
	var loads catalog.Loads
	for _, t := range m.topics { // changed only with m.changing held
		for i := range t.Assignments {
			id := catalog.PartID{TopicID: t.ID, Partition: i}
			if m.part(id) == nil {
				m.addPartLocked(t, id)
			}
			a, _ := m.assignments.get(id)
			if len(a.Replicas) == 0 || len(a.Replicas) >= t.Replicas || a.Leader != m.opt.Broker || !m.isLeased() || !m.lives(m.self()) {
				continue
			}
			if served := t.Partition(i); served == nil || served.IsRemote() || served.Down() != nil {
				continue
			}
			if loads == nil {
				loads = m.Loads(slices.Collect(maps.Keys(*m.live.Load())))
			}
			if more := loads.Followers(a.Replicas, t.Replicas-len(a.Replicas)); len(more) > 0 {
				self := m.self()
				changes = append(changes, catalog.PartChange{ID: id, Next: a.WithState(a.State().WithReplicas(self, more)), Current: []replica.Incarnation{self}})
			}
		}
	}
	return changes
}

// Loads returns how many partitions some brokers have.
func (m *Manager) Loads(brokers []int32) catalog.Loads {
	loads := catalog.NewLoads(brokers)
	m.mu.Lock()
	topics := slices.Collect(maps.Values(m.topics))
	m.mu.Unlock()
	for _, t := range topics {
		for i := range t.Assignments {
			a, _ := m.assignments.get(catalog.PartID{TopicID: t.ID, Partition: i})
			loads.Count(a.Replicas)
		}
	}
	return loads
}
