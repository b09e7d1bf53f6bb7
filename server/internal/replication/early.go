package replication

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/wake"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// presumedDead are the brokers that are silent, or whose processes seem to have died. See replica.Presumption.
type presumedDead struct {
	due     wake.Signal
	silence atomic.Pointer[replica.Silence] // nil: silence is not detected

	mu    sync.Mutex
	since map[replica.Incarnation]time.Time
}

// PresumeDead reports that the connection to a broker has ended, and that nothing listens at its address.
func (m *Manager) PresumeDead(broker int32) {
	s, one := &m.presumedDead, replica.Incarnation{Broker: broker, Number: (*m.live.Load())[broker]}
	s.mu.Lock()
	defer s.mu.Unlock()
	if one.Number > 0 {
		s.since[one] = time.Now()
		s.due.Raise()
	}
}

// deadBrokers returns the brokers that are presumed dead. A broker that is still registered after a session timeout runs.
func (m *Manager) deadBrokers() map[replica.Incarnation]time.Time {
	s := &m.presumedDead
	s.mu.Lock()
	maps.DeleteFunc(s.since, func(_ replica.Incarnation, since time.Time) bool { return time.Since(since) > m.opt.Session })
	all := maps.Clone(s.since)
	s.mu.Unlock()
	// A new connection ends the suspicion, unless it leads to a new process.
	maps.DeleteFunc(all, func(one replica.Incarnation, _ time.Time) bool { return m.lives(one) && m.reaches(one.Broker) })
	return all
}

func (m *Manager) isAnyPresumedDead(set []replica.Incarnation) bool {
	all := m.deadBrokers()
	return slices.ContainsFunc(set, func(one replica.Incarnation) bool { return !all[one].IsZero() })
}

// electEarly replaces leaders and drops followers that seem dead, until ctx ends. It does not need the controller,
// which may be one of them.
func (m *Manager) electEarly(ctx context.Context) {
	for pause := time.Hour; m.presumedDead.due.Wait(ctx, time.After(pause)); {
		all := m.deadBrokers()
		silence := m.silence()
		hasSuspects := len(all) > 0 || slices.ContainsFunc(m.otherBrokers(), silence.Suspects)
		pause = time.Hour
		if !hasSuspects {
			continue
		}
		pause = tickMax // for changes that have met a conflict, or were not permitted yet
		s := replica.Presumption{
			Self: m.self(), Lives: m.lives, Now: time.Now(), Session: m.opt.Session, Silence: silence,
			SeemsDead: func(one replica.Incarnation) bool { return !all[one].IsZero() },
		}
		var changes []catalog.PartChange
		for _, p := range m.allParts() {
			a := p.assignment.Load()
			if next, changed := a.ReviewEarly(p.topic.Load().MinInSync, s); changed && p.active.Load() != nil {
				changes = append(changes, p.change(a, m.withoutDead(a, next)))
			}
		}
		if len(changes) > 0 && m.isLeased() {
			m.log.Warn("a broker is silent or refuses connections; its partitions continue without it", "partitions", len(changes))
			m.assignments.commit(ctx, changes...)
		}
	}
}
