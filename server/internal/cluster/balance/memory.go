package balance

import (
	"slices"

	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// A partition in memory cannot move. But its records have ended with a removed broker, so it begins empty at another one.

// restarted returns the next assignment of a partition in memory if its broker is removed, and another one can take it.
func (s *snapshot) restarted(p *part) (catalog.Assignment, bool) {
	if !p.inMemory || !s.isRemoved(p.Leader) {
		return catalog.Assignment{}, false
	}
	fit := slices.DeleteFunc(slices.Clone(s.members), func(m broker.Member) bool { return m.Draining || !m.Runs() })
	if len(fit) == 0 {
		return catalog.Assignment{}, false
	}
	nextLeader := fit[p.id.Partition%len(fit)]
	next := catalog.Alone(nextLeader.ID, p.Epoch+1, nextLeader.Incarnation)
	next.Version = p.Version
	return next, true
}
