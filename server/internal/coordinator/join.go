package coordinator

import (
	"context"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

// Membership is one client's part in a group.
type Membership struct {
	group  *Group
	member Member
	ID     string
}

// Joiner is the client that joins a group.
type Joiner struct {
	answer.Client
	User string // empty: there are no users
	// Refusal returns an error if the client may not be a member. It is called with the group locked.
	Refusal func(isQueue bool) *errcode.Error
}

// Join adds a client to a group, which is created if necessary. The client gets its first partitions after Start.
func (c *Coordinator) Join(ctx context.Context, r request.Join, from Joiner, m Member) (*Membership, group.Generation, *errcode.Error) {
	name := r.Group
	if err := r.Check(); err != nil {
		return nil, 0, err
	}
	if err := group.CheckName(name); err != nil {
		return nil, 0, err
	}
	g, _, err := c.groups.ensure(ctx, catalog.Group{Name: name, Settings: group.DefaultSettings().Text()})
	if err != nil {
		return nil, 0, err
	}
	if g.sharesRecords() {
		return nil, 0, group.ErrShareRecords(name)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if err := g.admitLocked("join again"); err != nil {
		return nil, 0, err
	}
	g.registry.joined.add(g)
	if err := from.Refusal(g.isQueueLocked()); err != nil { // Expel may have passed the group just now
		return nil, 0, err
	}
	if user := g.state.UserOf(r.Member); user != "" && from.User != "" && user != from.User {
		return nil, 0, errcode.New(errcode.NotAllowed, fmt.Sprintf("member %s of group %s belongs to another user", r.Member, name), "choose another member id")
	}
	if _, isKafka := g.state.Kafka(r.Member); isKafka {
		return nil, 0, errcode.New(errcode.NotAllowed, fmt.Sprintf("member %s of group %s uses the Kafka protocol", r.Member, name), "choose another member id")
	}
	static := r.Member != ""
	if !static {
		r.Member = "m-" + datadir.RandomID()[:12]
	}
	if old := g.native.members[r.Member]; old != nil {
		old.Fence(name, "another client has joined with the member id "+r.Member)
	}
	now := time.Now()
	conn := &session{client: from.Client, timeout: r.Session, joined: now, refusal: from.Refusal}
	g.native.addLocked(r.Member, nil, conn, r.Patterns) // effects of the Join are not for the new client
	g.topics.stale = true
	g.stepLocked(now, group.Join{Member: r.Member, User: from.User, Static: static, Patterns: r.Patterns, Session: r.Session, Release: r.Release})
	g.native.members[r.Member] = m
	return &Membership{group: g, member: m, ID: r.Member}, g.state.Generation(), nil
}

// Start has the member get its partitions. Call it when the answer to JOIN was sent.
func (m *Membership) Start() {
	m.group.mu.Lock()
	defer m.group.mu.Unlock()
	m.group.scheduleLocked(0)
}

// HasEnded reports whether the membership has ended, also with the term of its coordinator.
func (m *Membership) HasEnded() bool {
	g := m.group
	g.mu.Lock()
	defer g.mu.Unlock()
	return !g.env.stateLog.Runs() || g.native.members[m.ID] != m.member
}

// step applies an event of this member, unless another client has taken its place.
func (m *Membership) step(e group.Event) *errcode.Error {
	g := m.group
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.native.members[m.ID] != m.member {
		return group.ErrGone(m.group.meta.Name)
	}
	effects, err := g.state.Step(time.Now(), e)
	if err != nil {
		return g.state.Refusal(g.meta.Name, err)
	}
	g.runLocked(effects)
	return nil
}

// Accept confirms that the member no longer reads the partitions that were revoked up to a generation.
func (m *Membership) Accept(generation group.Generation) *errcode.Error {
	return m.step(group.Accept{Member: m.ID, Generation: generation})
}

// Leave ends the membership. On return the partitions are free for other members.
func (m *Membership) Leave() *errcode.Error { return m.end(group.Leave{Member: m.ID}) }

// Disconnect ends the membership because the connection has ended. A client that chose its member id keeps its
// partitions until its session ends.
func (m *Membership) Disconnect() { _ = m.end(group.Disconnect{Member: m.ID}) }

func (m *Membership) end(e group.Event) *errcode.Error {
	g := m.group
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.native.members[m.ID] != m.member {
		return group.ErrGone(m.group.meta.Name)
	}
	effects, err := g.state.Step(time.Now(), e)
	g.native.removeLocked(m.ID)
	if err == nil {
		g.runLocked(effects)
	}
	g.scheduleLocked(0)
	return nil
}

// Commit moves the positions of partitions that the member owns. done is called once, when they are stored or could not
// be; it must not block.
func (m *Membership) Commit(generation group.Generation, positions []group.Position, done func(*errcode.Error)) {
	g := m.group
	ends, err := g.positions.checkEnds(positions)
	if err != nil {
		done(err)
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.native.members[m.ID] != m.member {
		done(group.ErrGone(m.group.meta.Name))
		return
	}
	if err := g.checkFrozenLocked(); err != nil {
		done(err)
		return
	}
	for _, p := range positions {
		g.correctBeforeCommitLocked(p.Partition)
	}
	for _, start := range ends { // counts the records that were deleted before the group read them
		g.positions.trimLocked(start)
	}
	change := g.positions.newCommitLocked(m, positions)
	if _, err := g.state.Step(time.Now(), group.Commit{Member: m.ID, Generation: generation, Positions: positions}); err != nil {
		done(g.state.Refusal(g.meta.Name, err))
		return
	}
	g.native.sessions[m.ID].committed = time.Now()
	g.saveLocked(group.Save{Positions: positions}, g.positions.trackLocked(change, done))
}

// checkEnds returns an error if a position is beyond the end of its log. Otherwise it returns the start of each log
// that does not begin at offset 0, if the position is not below that start.
func (ps *positionSet) checkEnds(positions []group.Position) (starts []group.Position, _ *errcode.Error) {
	ctx, cancel := context.WithTimeout(ps.group.env.ctx, refreshTime)
	defer cancel()
	for _, p := range positions {
		t := ps.group.env.topics.lookup(p.Topic)
		if t == nil || int32(p.ID) >= t.Meta.Partitions {
			continue // the group does not own it either
		}
		if ps.group.env.logs.hasNoLeader(t, p.ID) {
			continue
		}
		part, _ := ps.group.env.logs.open(t, p.ID)
		if part == nil {
			continue // it is offline, which must not hold up the commits for others
		}
		if p.Next > part.HighWatermark() && part.Refresh(ctx) != nil { // the member may have read more at the leader
			continue
		}
		if start := part.Log().Stats().LogStart; start > 0 && start <= p.Next {
			starts = append(starts, group.Position{Partition: p.Partition, Next: start})
		}
		if p.Next > part.HighWatermark() {
			return nil, errcode.New(errcode.OffsetOutOfRange, fmt.Sprintf("%s ends at %d, before %d", part.Address(), part.HighWatermark(), p.Next),
				"commit the offset after the last record that was read")
		}
	}
	return starts, nil
}
