package replication

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// suspects are the brokers whose processes seem to have died. See replica.Suspicion.
type suspects struct {
	due signal

	mu    sync.Mutex
	since map[replica.Incarnation]time.Time
}

// Suspect reports that the connection to a broker has ended, and that nothing listens at its address.
func (m *Manager) Suspect(broker int32) {
	s, one := &m.suspects, replica.Incarnation{Broker: broker, Number: (*m.live.Load())[broker]}
	s.mu.Lock()
	defer s.mu.Unlock()
	if one.Number > 0 {
		s.since[one] = time.Now()
		s.due.raise()
	}
}

// suspected returns the present suspects. A broker that is still registered after a session timeout runs.
func (m *Manager) suspected() map[replica.Incarnation]time.Time {
	s := &m.suspects
	s.mu.Lock()
	maps.DeleteFunc(s.since, func(_ replica.Incarnation, since time.Time) bool { return time.Since(since) > m.opt.Session })
	all := maps.Clone(s.since)
	s.mu.Unlock()
	// A new connection ends the suspicion, unless it leads to a new process.
	maps.DeleteFunc(all, func(one replica.Incarnation, _ time.Time) bool { return m.lives(one) && m.reaches(one.Broker) })
	return all
}

func (m *Manager) suspectsAny(set []replica.Incarnation) bool {
	all := m.suspected()
	return slices.ContainsFunc(set, func(one replica.Incarnation) bool { return !all[one].IsZero() })
}

// electEarly replaces suspected leaders and drops suspected followers, until ctx ends. It does not need the controller,
// which may be the suspect.
func (m *Manager) electEarly(ctx context.Context) {
	for pause := time.Hour; m.suspects.due.wait(ctx, pause); {
		all := m.suspected()
		if pause = time.Hour; len(all) == 0 || !m.opt.ElectsEarly() {
			continue
		}
		pause = tickMax // for changes that have met a conflict, or were not permitted yet
		s := replica.Suspicion{
			Self: m.self(), Lives: m.lives, Now: time.Now(), Session: m.opt.Session,
			Suspects: func(one replica.Incarnation) bool { return !all[one].IsZero() },
		}
		var changes []catalog.PartChange
		for _, p := range m.allParts() {
			a := p.assignment.Load()
			if next, changed := a.ReviewEarly(p.topic.Load().MinInSync, s); changed && p.active.Load() != nil {
				changes = append(changes, p.change(a, next))
			}
		}
		if len(changes) > 0 && m.isLeased() {
			m.log.Warn("a broker refuses connections; its partitions continue without it", "partitions", len(changes))
			m.assignments.commit(ctx, changes...)
		}
	}
}
