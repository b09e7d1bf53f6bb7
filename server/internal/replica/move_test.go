package replica

import (
	"slices"
	"testing"
)

// moveActions are equally likely.
var moveActions = []action{
	{name: "set a target", do: (*cluster).retarget},
	{name: "advance the move", do: (*cluster).advanceMove},
	{name: "advance the move", do: (*cluster).advanceMove},
	{name: "delete a copy", do: (*cluster).deleteCopy},
}

// retarget stores any target with enough replicas, also during a move.
func (c *cluster) retarget(int) bool {
	a := c.current()
	if c.limits.moves == 0 || c.random.IntN(4) > 0 {
		return false
	}
	c.limits.moves--
	a.Target = nil
	for _, broker := range c.random.Perm(brokers)[:c.settings.MinInSync+c.random.IntN(brokers+1-c.settings.MinInSync)] {
		a.Target = append(a.Target, int32(broker))
	}
	c.store(a)
	return true
}

// advanceMove has a leader that knows the newest assignment store the next step.
func (c *cluster) advanceMove(i int) bool {
	a, m := c.current(), &c.machines[i]
	if a.Target == nil || m.replica == nil || !m.replica.IsLeader() || m.replica.assignment.Version != a.Version || a.Epoch >= c.limits.epochs {
		return false
	}
	next, shrinks := a.Shrink(c.lives)
	switch nextLeader := a.NextLeader(c.lives); {
	case shrinks && c.faults.sameEpoch:
		next.Epoch = a.Epoch
	case shrinks:
	case len(a.Missing()) > 0:
		next = a.WithReplicas(a.Leader, a.Missing())
	case c.faults.earlyRemoval && slices.Contains(a.Target, a.Leader.Broker):
		next = a.remove(without(a.Replicas, a.Target))
	case nextLeader != Incarnation{}:
		next = a.WithLeader(nextLeader)
	default:
		return false
	}
	if before, after := countValid(a), countValid(next); after < min(before, len(a.Target)) {
		c.fail("the move to %v has lowered the in-sync copies from %d to %d", a.Target, before, after)
	}
	c.store(next)
	return true
}

func countValid(a Assignment) int {
	return len(slices.DeleteFunc(slices.Clone(a.InSync), Incarnation.IsWithdrawn))
}

// deleteCopy has a broker delete its log, because the assignment that it knows has removed it.
func (c *cluster) deleteCopy(i int) bool {
	m := &c.machines[i]
	if m.replica == nil || !m.registered || !slices.Contains(m.replica.assignment.Removed, int32(i)) {
		return false
	}
	_ = c.step(i, Closed{})
	m.log, m.synced, m.epoch = nil, 0, -1
	c.deleted++
	if a := c.current(); slices.Contains(a.Removed, int32(i)) && c.random.IntN(4) > 0 { // otherwise the write is lost
		c.store(a.Deleted(int32(i)))
	}
	m.incarnation.Number--
	c.start(i)
	c.answers = slices.DeleteFunc(c.answers, func(a answer) bool { return a.to == m.incarnation })
	return true
}

func TestWalkWithMovesFindsNoViolation(t *testing.T) {
	committed, deleted := 0, 0
	for seed := range *walks {
		violation, c := walk(seed, 0, faults{moves: true}, nil)
		if violation != "" {
			t.Errorf("seed %d: %s", seed, violation)
			walk(seed, 0, faults{moves: true}, func(line string) { t.Log(line) })
			return
		}
		committed, deleted = committed+len(c.committed), deleted+c.deleted
	}
	if t.Logf("%d records committed, %d copies deleted", committed, deleted); deleted == 0 {
		t.Error("no move has ended")
	}
}
