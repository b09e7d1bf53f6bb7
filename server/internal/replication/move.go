package replication

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/placement"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

const (
	// moveEvery is the pause before a step of a move is tried again.
	moveEvery = time.Second
	// addingMax limits the copies that one broker fetches for moves at the same time.
	addingMax = 32
	// handoverEvery is the pause between two handovers of a move, each of which can delay publishes.
	handoverEvery = 5 * time.Second
)

// move carries out the moves of the partitions that this broker leads, until ctx ends.
func (m *Manager) move(ctx context.Context) {
	for pause := moveEvery; m.due.move.Wait(ctx, time.After(pause)); {
		changes, pending := m.nextSteps()
		m.assignments.commit(ctx, changes...)
		if pause = time.Hour; pending {
			pause = moveEvery
		}
	}
}

// nextSteps returns the changes that advance moves, and whether anything is left to do. It also starts the partitions
// that have got their second replica.
func (m *Manager) nextSteps() (changes []catalog.PartChange, pending bool) {
	m.changing.Lock()
	defer m.changing.Unlock()
	adding := make(map[int32]int)
	var own []catalog.PartChange
	for id := range m.due.moves.drain() {
		t := m.topics[id.TopicID] // changed only with m.changing held
		if !t.has(id.Partition) { // SetTopic adds it again
			continue
		}
		a, _ := m.assignments.get(id)
		isMissing := a.IsReplicated() && m.part(id) == nil
		if isMissing {
			m.addPartLocked(t, id)
			pending = true
		}
		if isMissing || isMoving(a) {
			m.due.moves.add(id)
		}
		for _, broker := range a.Adding {
			if (*m.live.Load())[a.Leader] != 0 { // otherwise nothing is fetched
				adding[broker]++
			}
		}
		if a.Target != nil && a.Leader == m.opt.Broker {
			own = append(own, catalog.PartChange{ID: id, Next: a})
		}
	}
	for _, c := range own {
		if next, ok := m.step(c.ID, c.Next, adding); ok {
			changes = append(changes, next)
		}
	}
	return changes, pending || len(own) > 0
}

func isMoving(a catalog.Assignment) bool { return a.Target != nil || len(a.Adding) > 0 }

// step returns the next change of a move, or begins its handover. adding counts the new replicas of each broker.
//
// The leader adds replicas, and not the controller. A single replica has no in-sync entry that counts, so only its
// broker can confirm that the log is open.
func (m *Manager) step(id catalog.PartID, a catalog.Assignment, adding map[int32]int) (_ catalog.PartChange, ok bool) {
	self, t := m.self(), m.topics[id.TopicID]
	if t == nil || a.Leader != self.Broker || a.IsReplicated() && a.Incarnation != self.Number || a.IsInDoubt() || !m.isLeased() || !m.lives(self) {
		return catalog.PartChange{}, false
	}
	// A leader that cannot commit yet goes on, because the new replica may be what it waits for.
	if served := t.Partition(id.Partition); served == nil || served.IsRemote() || served.Log().Stats().Down != nil {
		return catalog.PartChange{}, false
	}
	state := a.State()
	ready := func(one replica.Incarnation) bool { return m.lives(one) && (one == self || m.reaches(one.Broker)) }
	more := slices.DeleteFunc(state.Missing(), func(broker int32) bool { return adding[broker] >= addingMax || (*m.live.Load())[broker] == 0 })
	if next, shrinks := state.Shrink(ready); shrinks && a.IsReplicated() {
		state = next
	} else if len(more) > 0 {
		for _, broker := range more {
			adding[broker]++
		}
		state = state.WithReplicas(self, more)
	} else {
		if d, nextLeader := m.driver(id), state.NextLeader(ready); d != nil &&
			nextLeader != (replica.Incarnation{}) && time.Since(d.leading.handoverTried) > handoverEvery {
			d.leading.handoverTried = time.Now()
			d.spawn(func() {
				if m.assignments.awaitCalm(d.ctx, self.Broker) && d.part.assignment.Load().NextLeader(ready) == nextLeader {
					d.handOver(d.ctx, handover{reason: "it moves", to: nextLeader, drain: drainTime})
				}
			})
		}
		return catalog.PartChange{}, false
	}
	return catalog.PartChange{ID: id, Next: a.WithState(state), Current: []replica.Incarnation{self}}, true
}

// Change stores changes that set targets, or end deletions. Assignment returns their results.
func (m *Manager) Change(ctx context.Context, changes []catalog.PartChange) {
	m.assignments.commit(ctx, changes...)
}

// Reload reads all assignments from the metadata store.
func (m *Manager) Reload(ctx context.Context) error {
	store, err := m.opt.Store(ctx)
	if err == nil {
		_, err = m.assignments.load(ctx, store)
	}
	return err
}

// Changes grows whenever an assignment changes.
func (m *Manager) Changes() uint64 {
	m.assignments.mu.Lock()
	defer m.assignments.mu.Unlock()
	return m.assignments.changes
}

// Bytes returns the size of this broker's replica of a partition, or 0 if it is not open.
func (m *Manager) Bytes(id catalog.PartID) int64 {
	if d := m.driver(id); d != nil {
		return d.log.Stats().Bytes
	}
	return 0
}

func (p *part) isRemoved() bool { return slices.Contains(p.assignment.Load().Removed, p.m.opt.Broker) }

// saveMove returns when the broker's copy of the metadata has the last step of a move. Otherwise a recovery of the
// metadata could pass over a new log, or wait for a deleted one.
func (p *part) saveMove() error {
	ctx, cancel := context.WithTimeout(p.ctx, pluginTime)
	defer cancel()
	if err := p.m.opt.SaveCopy(ctx); err != nil {
		return fmt.Errorf("save the copy of the metadata: %w", err)
	}
	return nil
}

// deleteCopy deletes the log of a replica that was removed, and stores that.
func (p *part) deleteCopy() error {
	if err := p.saveMove(); err != nil {
		return err
	}
	_ = p.closeLog() // its state does not matter any more
	if err := p.lowerCommitted(0); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(p.work, pluginTime)
	defer cancel()
	if err := p.topic.Load().DeleteLog(ctx, p.served.Name); err != nil {
		return fmt.Errorf("delete the replica after a move: %w", err)
	}
	if err := errors.Join(p.served.ForgetProgress(), p.served.Removals().Stored().Delete()); err != nil {
		return err
	}
	l := &p.local
	l.end, l.epoch, l.compared, l.lost, l.unverified, l.refetch = 0, -1, 0, false, false, false
	l.lostStart.Store(false)
	p.failing.Store(nil)
	p.log.Info("the partition has moved away, and this broker's replica is deleted")
	for p.isRemoved() {
		a := p.assignment.Load()
		if p.m.assignments.commit(p.ctx, p.change(a, a.Deleted(p.m.opt.Broker))); p.isRemoved() && !sleep(p.ctx, storePause) {
			break
		}
	}
	return nil
}

// Partitions returns all partitions as fixed ones, for a plan that adds some to a topic.
func (m *Manager) Partitions(topicID string) []placement.Partition {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.census.Fixed(topicID)
}

// recount enters the newest assignment of a partition into the census, if the partition is served.
func (m *Manager) recount(id catalog.PartID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.topics[id.TopicID].has(id.Partition) {
		a, _ := m.assignments.get(id)
		m.census.Set(id.TopicID, id.Partition, a.Goal())
	}
}
