package classicgroup

import (
	"bytes"
	"cmp"
	"slices"
	"time"
)

// Join is a JoinGroup request. Member.ID is empty for a new member.
type Join struct {
	Member
	Type    string
	FreshID string // an id that no member has ever had
	// RequireID is true if a new dynamic member must come again with its id. A client that repeats a lost request then
	// adds no second member.
	RequireID bool
	CanSkip   bool // the client understands Answer.SkipAssignment
}

// Check returns the code for a request that no group accepts.
func (j *Join) Check() Code {
	tooLong := func(p Protocol) bool { return len(p.Name) > NameBytesMax }
	switch session := time.Duration(j.SessionMS) * time.Millisecond; {
	case session < SessionMin || session > SessionMax:
		return InvalidSession
	case j.Type == "" || len(j.Protocols) == 0:
		return InconsistentProtocol
	case max(len(j.Type), len(j.Instance)) > NameBytesMax || len(j.Protocols) > ProtocolsMax || slices.ContainsFunc(j.Protocols, tooLong):
		return InvalidRequest
	}
	return OK
}

// Join adds a member or lets it take part in a rebalance.
func (g *Group) Join(now time.Time, t Ticket, j Join) {
	if code := cmp.Or(j.Check(), g.admit(&j)); code != OK {
		g.refuse(&t, code)
		return
	}
	_, invited := g.invited[j.ID]
	switch old := g.instances[j.Instance]; {
	case j.ID == "" && old != nil:
		g.replace(now, t, old, j)
	case j.ID == "" && j.Instance == "" && j.RequireID:
		g.invited[j.FreshID] = now.Add(time.Duration(j.SessionMS) * time.Millisecond)
		g.answer(&t, Answer{Code: MemberIDRequired, MemberID: j.FreshID})
	case j.ID == "" || invited && j.Instance == "":
		delete(g.invited, j.ID)
		j.ID = cmp.Or(j.ID, j.FreshID)
		g.kind = j.Type
		g.add(j.Member).join = t
		g.rebalance(now, true)
	default:
		g.rejoin(now, t, j)
	}
}

// admit checks that the group has room for a member, and a protocol in common with it.
func (g *Group) admit(j *Join) Code {
	if len(g.members) > 0 && (j.Type != g.kind || !slices.ContainsFunc(j.Protocols, g.isCommon)) {
		return InconsistentProtocol
	}
	isNew := j.ID == "" && g.instances[j.Instance] == nil
	if g.MetadataBytesWith(j) > MetadataBytesMax || isNew && len(g.members)+len(g.invited) >= MembersMax {
		return Full
	}
	return OK
}

// Bytes estimates the size of the members without their assignments, and the size of these.
func (g *Group) Bytes() (metadata, assignments int) {
	const invitedBytes = 128
	for _, m := range g.members {
		metadata += m.size()
		assignments += len(m.Assignment)
	}
	return metadata + invitedBytes*len(g.invited), assignments
}

// MetadataBytesWith estimates the size that the members have after a join, without their assignments.
func (g *Group) MetadataBytesWith(j *Join) int {
	old := cmp.Or(g.instances[j.Instance], g.members[j.ID])
	grown := j.Member
	grown.ID = cmp.Or(j.ID, j.FreshID)
	size := grown.size()
	for _, m := range g.members {
		if m != old {
			size += m.size()
		}
	}
	return size
}

func (g *Group) isCommon(p Protocol) bool {
	for _, m := range g.members {
		if _, ok := m.Metadata(p.Name); !ok {
			return false
		}
	}
	return true
}

// rejoin handles a member that the group has.
func (g *Group) rejoin(now time.Time, t Ticket, j Join) {
	m, code := g.find(j.Identity)
	if code != OK {
		g.refuse(&t, code)
		return
	}
	same := slices.EqualFunc(m.Protocols, j.Protocols, func(a, b Protocol) bool { return a.Name == b.Name && bytes.Equal(a.Metadata, b.Metadata) })
	// An unchanged member has probably lost the answer. The leader of a stable group asks for a rebalance in this way.
	if same && (g.state == Completing || g.state == Stable && m.ID != g.leader) {
		m.renew(now)
		g.answer(&t, g.joined(m))
		return
	}
	g.refuse(&m.join, Rebalancing)
	j.Identity = m.Identity
	j.Assignment = m.Assignment
	m.Member = j.Member
	m.join = t
	g.rebalance(now, false)
}

// replace gives a static member a new id, which fences its earlier process. A stable group needs no rebalance for that.
func (g *Group) replace(now time.Time, t Ticket, old *member, j Join) {
	g.remove(old, FencedInstance)
	j.ID = j.FreshID
	j.Assignment = old.Assignment
	m := g.add(j.Member)
	leader := g.leader
	m.join = t
	m.arrival = old.arrival
	if leader == old.ID {
		g.leader = m.ID
	}
	if g.state != Stable || g.elect() != g.protocol {
		g.rebalance(now, false)
		return
	}
	a := g.joined(m)
	a.Ticket = t
	a.SkipAssignment = m.ID == g.leader && j.CanSkip
	if !a.SkipAssignment {
		a.Leader = leader // with the old id, a leader does not assign
		a.Members = nil
	}
	g.returning[g.store()] = a
}

// joined returns the answer to a successful join.
func (g *Group) joined(m *member) Answer {
	if m.ID == g.leader {
		return Answer{MemberID: m.ID, Record: g.Record()}
	}
	return Answer{MemberID: m.ID, Record: g.Head()}
}

// rebalance begins a rebalance unless one runs, and ends its joins if it can. added is true after a new member has come.
func (g *Group) rebalance(now time.Time, added bool) {
	first := g.state == Empty
	if g.state != Preparing {
		g.deadline = now.Add(g.patience())
		g.state = Preparing
		g.began = now
		g.assigning = 0
		for _, m := range g.sorted() {
			if m.sync != 0 {
				m.renew(now)
			}
			g.refuse(&m.sync, Rebalancing)
		}
	}
	if added && (first || !g.gathering.IsZero()) {
		g.gathering = earlier(now.Add(gatherStep), g.began.Add(gatherMax))
	}
	g.tryComplete(now)
}

// patience returns how long the group waits for joins or syncs.
func (g *Group) patience() time.Duration {
	longest := SessionMin
	for _, m := range g.members {
		longest = max(longest, time.Duration(m.RebalanceMS)*time.Millisecond)
	}
	return longest
}

// tryComplete begins the next generation if all members have joined, or the time for that is over.
func (g *Group) tryComplete(now time.Time) {
	if !now.Before(g.gathering) {
		g.gathering = time.Time{}
	}
	if g.state != Preparing || len(g.members) > 0 && now.Before(g.deadline) && g.expectsJoins() {
		return
	}
	var eldest *member
	for _, m := range g.members {
		switch {
		case m.join == 0 && m.Instance == "": // a static member stays until its session ends
			g.remove(m, UnknownMember)
		case m.join != 0 && (eldest == nil || m.arrival < eldest.arrival):
			eldest = m
		}
	}
	g.deadline = now.Add(g.patience())
	g.gathering = time.Time{}
	switch {
	case len(g.members) == 0:
		g.generation++
		g.state = Empty
		g.protocol = ""
		g.leader = ""
		g.deadline = time.Time{}
		g.store()
	case eldest != nil:
		if leader := g.members[g.leader]; leader == nil || leader.join == 0 {
			g.leader = eldest.ID
		}
		g.generation++
		g.protocol = g.elect()
		g.state = Completing
		for _, m := range g.sorted() {
			m.unsynced = true
			if m.join != 0 {
				m.renew(now)
				g.answer(&m.join, g.joined(m))
			}
		}
	}
}

func (g *Group) expectsJoins() bool {
	for _, m := range g.members {
		if m.join == 0 {
			return true
		}
	}
	return len(g.invited) > 0 || !g.gathering.IsZero()
}

// elect returns the common protocol that most members prefer. The leader's order breaks a tie.
func (g *Group) elect() (best string) {
	common := slices.DeleteFunc(slices.Clone(g.members[g.leader].Protocols), func(p Protocol) bool { return !g.isCommon(p) })
	votes := make([]int, len(common))
	for _, m := range g.members {
		for _, p := range m.Protocols {
			if i := slices.IndexFunc(common, func(c Protocol) bool { return c.Name == p.Name }); i >= 0 {
				votes[i]++
				break
			}
		}
	}
	return common[slices.Index(votes, slices.Max(votes))].Name
}

// earlier returns the earlier of two times, of which a zero one does not count.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}
