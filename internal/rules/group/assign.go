package group

import (
	"maps"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/address"
)

// Tick ends sessions and computes the assignment again if something has changed. Call it soon after other events, and at
// the time that Deadline returns.
type Tick struct{}

func (Tick) apply(g *Group, now time.Time) error {
	for _, id := range slices.Sorted(maps.Keys(g.members)) {
		m := g.members[id]
		if m.mayExpire() && !now.Before(m.expires) {
			g.remove(m)
			continue
		}
	}
	g.fenceSlow(now)
	switch {
	case g.stale, len(g.added) > 0 && g.Assignor() == RangeAssignor:
		g.balance()
	case len(g.added) > 0:
		g.place(g.added)
	}
	g.stale = false
	g.added = nil
	g.revokeMoved(now)
	g.handOut()
	return nil
}

// fenceSlow ends the membership of members that have not released their partitions in time.
func (g *Group) fenceSlow(now time.Time) {
	slow := make(map[string]bool)
	for p := range g.moving {
		if o := g.partitions[p]; o.revoked != 0 && !now.Before(o.deadline) {
			slow[o.owner] = true
		}
	}
	for _, id := range slices.Sorted(maps.Keys(slow)) {
		g.effects = append(g.effects, Fence{id, "it did not release its partitions within " + address.FormatDuration(g.members[id].releaseTime())})
		g.remove(g.members[id])
	}
}

// Deadline returns when the next Tick is needed although nothing else happens, or the zero time.
func (g *Group) Deadline() time.Time {
	var next time.Time
	earlier := func(t time.Time) {
		if next.IsZero() || t.Before(next) {
			next = t
		}
	}
	for _, m := range g.members {
		if m.mayExpire() {
			earlier(m.expires)
		}
	}
	for p := range g.moving {
		if o := g.partitions[p]; o.revoked != 0 {
			earlier(o.deadline)
		}
	}
	return next
}

// remove ends a membership and frees its partitions.
func (g *Group) remove(m *member) {
	for p := range m.owned {
		g.free(p)
	}
	delete(g.members, m.id)
	delete(g.kafka, m.id)
	g.stale = true
	if m.static || m.kafka != nil { // otherwise it would be back after a restart
		g.saveMembers()
	}
}

// saveMembers adds at most one Save to a step. The caller stores all members, as they are after the step.
func (g *Group) saveMembers() {
	for _, e := range g.effects {
		if save, ok := e.(Save); ok && save.Members {
			return
		}
	}
	g.effects = append(g.effects, Save{Members: true})
}

// free takes a partition from its owner.
func (g *Group) free(p Partition) {
	o := g.partitions[p]
	delete(g.members[o.owner].owned, p)
	o.owner = ""
	o.revoked = 0
	g.moving[p] = true
}

// revokeMoved asks owners to release the partitions that other members should have.
func (g *Group) revokeMoved(now time.Time) {
	moved := make(map[string][]Partition)
	for p := range g.moving {
		o := g.partitions[p]
		if o.owner == "" || o.owner == o.target || o.revoked != 0 {
			continue
		}
		if m := g.members[o.owner]; !m.connected || m.returned || m.isUnsent(o) { // it does not read
			g.free(p)
			continue
		}
		moved[o.owner] = append(moved[o.owner], p)
	}
	if len(moved) == 0 {
		return
	}
	g.generation++
	for _, id := range slices.Sorted(maps.Keys(moved)) {
		for _, p := range moved[id] {
			o := g.partitions[p]
			o.revoked = g.generation
			o.deadline = now.Add(g.members[id].releaseTime())
		}
		sortPartitions(moved[id])
		g.effects = append(g.effects, Revoke{id, g.generation, moved[id]})
	}
}

// handOut assigns free partitions to the members that should own them.
func (g *Group) handOut() {
	given := make(map[string][]Partition)
	for p := range g.moving {
		o := g.partitions[p]
		if o.owner == o.target && o.revoked == 0 {
			delete(g.moving, p)
			continue
		}
		hasStart := g.HasPosition(p, g.topics[p.Topic].ID) || g.kafka[o.target] != nil
		isStable := hasStart && !g.isPending(p) && !g.topics[p.Topic].IsOpening
		if o.owner == "" && o.target != "" && g.members[o.target] != nil && isStable {
			given[o.target] = append(given[o.target], p)
		}
	}
	if len(given) > 0 {
		g.generation++
		g.saveMembers()
	}
	for _, id := range slices.Sorted(maps.Keys(g.members)) {
		m := g.members[id]
		for _, p := range given[id] {
			o := g.partitions[p]
			o.owner = id
			o.since = g.generation
			m.owned[p] = true
			delete(g.moving, p)
		}
		if m.returned && !g.ownsOpening(m) {
			given[id] = slices.Collect(maps.Keys(m.owned))
			m.returned = false
		}
		g.assign(m, given[id])
	}
}

func (g *Group) ownsOpening(m *member) bool {
	for p := range m.owned {
		if g.topics[p.Topic].IsOpening {
			return true
		}
	}
	return false
}

// assign sends a member the positions of partitions that it owns. A member that is away gets them when it returns.
func (g *Group) assign(m *member, partitions []Partition) {
	if len(partitions) == 0 || !m.connected || m.returned {
		return
	}
	sortPartitions(partitions)
	positions := make([]Position, len(partitions))
	for i, p := range partitions {
		positions[i] = Position{p, g.positions[p].next}
	}
	g.effects = append(g.effects, Assign{m.id, g.generation, positions})
}
