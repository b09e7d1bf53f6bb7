package replication

import (
	"slices"

	report "github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// Behind lists the followers that lack records, in the partitions that this broker leads.
func (m *Manager) Behind() (all []report.ReplicaLag) {
	for _, p := range m.allParts() {
		if d := p.active.Load(); d != nil {
			start := d.log.LogStart()
			d.replica.Inspect(func(r *replica.Replica) {
				for broker, lag := range r.Behind(start) {
					all = append(all, report.ReplicaLag{Topic: p.served.Name.Topic, Partition: int32(p.id.Partition), Broker: broker, Lag: lag})
				}
			})
		}
	}
	return all
}

// Counts returns the changes of the partitions that this broker leads.
func (m *Manager) Counts() report.Changes {
	m.assignments.mu.Lock()
	defer m.assignments.mu.Unlock()
	return m.assignments.led.Changes
}

// changeCount counts each change at the leader that it names, so the sum of all brokers has it once.
type changeCount struct {
	report.Changes
	broker int32
}

func (c *changeCount) add(before, after *catalog.Assignment) {
	if before.Revision == 0 || after.Leader != c.broker {
		return
	}
	count := func(n *int64, happened bool) {
		if happened {
			*n++
		}
	}
	count(&c.Elections, before.Leader != after.Leader || before.Unclean != after.Unclean)
	count(&c.UncleanElections, before.Unclean != after.Unclean)
	count(&c.ISRShrinks, hasOthers(before.ISR, after.ISR))
	count(&c.ISRExpansions, hasOthers(after.ISR, before.ISR))
	count(&c.Moves, before.Target != nil && after.Target == nil)
}

// hasOthers reports whether a has a broker that b lacks. Withdrawn entries do not count.
func hasOthers(a, b []catalog.InSync) bool {
	return slices.ContainsFunc(a, func(x catalog.InSync) bool {
		return x.Incarnation != 0 && !slices.ContainsFunc(b, func(y catalog.InSync) bool { return y.Incarnation != 0 && y.Broker == x.Broker })
	})
}
