package classicgroup

import (
	"maps"
	"time"
)

// Sync is a SyncGroup request.
type Sync struct {
	Identity
	Generation     int32
	Type, Protocol *string           // nil: not checked
	Assignments    map[string][]byte // by member id; only those of the leader count
}

// Sync returns a member's assignment, when the leader has sent it and it is stored.
func (g *Group) Sync(now time.Time, t Ticket, s Sync) {
	m, code := g.current(s.Identity, s.Generation)
	switch {
	case code != OK:
	case s.Type != nil && *s.Type != g.kind, s.Protocol != nil && *s.Protocol != g.protocol:
		code = InconsistentProtocol
	case g.state == Preparing:
		code = Rebalancing
	}
	if code != OK {
		g.refuse(&t, code)
		return
	}
	g.refuse(&m.sync, Rebalancing)
	m.sync = t
	m.unsynced = false
	if g.state == Stable {
		g.synced(now, m)
	} else if m.ID == g.leader && g.assigning == 0 {
		g.assign(now, s.Assignments)
	}
}

func (g *Group) assign(now time.Time, all map[string][]byte) {
	size := 0
	for id := range g.members {
		size += len(all[id])
	}
	if size > AssignmentBytesMax {
		g.failSyncs(now, Failed)
		return
	}
	for id, m := range g.members {
		m.Assignment = all[id]
	}
	g.assigning = g.store()
}

func (g *Group) synced(now time.Time, m *member) {
	m.renew(now)
	g.answer(&m.sync, Answer{MemberID: m.ID, Record: g.Head(), Assignment: m.Assignment})
}

func (g *Group) failSyncs(now time.Time, code Code) {
	for _, m := range g.sorted() {
		if m.sync != 0 {
			m.renew(now)
			g.refuse(&m.sync, code)
		}
	}
	g.rebalance(now, false)
}

// Stored reports the outcome of a Store.
func (g *Group) Stored(now time.Time, serial uint64, durable bool) {
	if a, ok := g.returning[serial]; ok {
		delete(g.returning, serial)
		// A rebalance that has begun meanwhile answers the join.
		if m := g.members[a.MemberID]; m != nil && m.join == a.Ticket && g.state == Stable {
			m.renew(now)
			if !durable {
				a = Answer{Code: NotStored}
			}
			g.answer(&m.join, a)
		}
	}
	switch {
	case serial != g.assigning:
	case durable:
		g.state = Stable
		g.assigning = 0
		for _, m := range g.sorted() {
			if m.sync != 0 {
				g.synced(now, m)
			}
		}
	default:
		g.failSyncs(now, NotStored)
	}
}

// Heartbeat renews a member's session.
func (g *Group) Heartbeat(now time.Time, who Identity, generation int32) Code {
	m, code := g.current(who, generation)
	if code != OK {
		return code
	}
	m.renew(now)
	if g.state == Preparing {
		return Rebalancing
	}
	return OK
}

// MayCommit checks the sender of a commit, and renews its session. A group without members accepts commits without a
// generation from everyone.
func (g *Group) MayCommit(now time.Time, who Identity, generation int32) Code {
	if generation < 0 && g.state == Empty {
		return OK
	}
	m, code := g.current(who, generation)
	if code != OK {
		return code
	}
	if g.state == Completing { // the member knows the generation, but not its partitions
		return Rebalancing
	}
	m.renew(now)
	return OK
}

// MayStage works like MayCommit for a transaction. Its producer need not name a member, and a rebalance is no obstacle,
// because the next owner waits for the end of the transaction (KIP-447).
func (g *Group) MayStage(who Identity, generation int32) Code {
	if generation < 0 && (g.state == Empty || who == Identity{}) {
		return OK
	}
	_, code := g.current(who, generation)
	return code
}

// Leave removes members, and returns an outcome for each. A static member can be named by its instance alone.
func (g *Group) Leave(now time.Time, all []Identity) []Code {
	codes := make([]Code, len(all))
	before := len(g.members)
	for i, who := range all {
		if _, ok := g.invited[who.ID]; ok {
			delete(g.invited, who.ID)
			continue
		}
		if m := g.instances[who.Instance]; m != nil && who.ID == "" {
			who.ID = m.ID
		}
		var m *member
		m, codes[i] = g.find(who)
		if m != nil {
			g.remove(m, UnknownMember)
		}
	}
	g.afterRemovals(now, before)
	return codes
}

// Expel removes the members that match. Their next request gets UnknownMember.
func (g *Group) Expel(now time.Time, match func(*Member) bool) {
	before := len(g.members)
	for _, m := range g.sorted() {
		if match(&m.Member) {
			g.remove(m, UnknownMember)
		}
	}
	g.afterRemovals(now, before)
}

func (g *Group) afterRemovals(now time.Time, before int) {
	if len(g.members) < before {
		g.rebalance(now, false)
	} else {
		g.tryComplete(now)
	}
}

// Tick ends sessions and waits. Call it at the time that Deadline returns.
func (g *Group) Tick(now time.Time) {
	maps.DeleteFunc(g.invited, func(_ string, expires time.Time) bool { return !now.Before(expires) })
	overdue := g.state != Preparing && !g.deadline.IsZero() && !now.Before(g.deadline)
	if overdue {
		g.deadline = time.Time{}
	}
	before := len(g.members)
	for _, m := range g.members {
		if !m.waits() && (overdue && m.unsynced || !now.Before(m.expires)) {
			g.remove(m, UnknownMember)
		}
	}
	g.afterRemovals(now, before)
}

// Deadline returns when the next Tick is needed, or the zero time. Heartbeat and MayCommit never make it earlier.
func (g *Group) Deadline() time.Time {
	next := earlier(g.deadline, g.gathering)
	for _, expires := range g.invited {
		next = earlier(next, expires)
	}
	for _, m := range g.members {
		if !m.waits() {
			next = earlier(next, m.expires)
		}
	}
	return next
}
