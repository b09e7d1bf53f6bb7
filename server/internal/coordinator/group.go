package coordinator

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/internal/iolock"
	"github.com/trunkline-mq/trunkline/internal/request"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/classic"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

// Member is the client of a membership. Its methods are called with the group locked: they must not block or call the
// coordinator.
type Member interface {
	Assign(name string, generation group.Generation, positions []group.Position)
	Revoke(name string, generation group.Generation, partitions []group.Partition)
	// Fence reports that the client is no member any more.
	Fence(name, reason string)
	// Moved reports that the coordinator's term has ended. The client has to join at the next coordinator.
	Moved(name string)
	// Idle returns how long the client has sent nothing; 0 if it does not answer PING.
	Idle(now time.Time) time.Duration
	Ping()
}

// Group is a running group.
type Group struct {
	env        *environment
	unregister func(*Group) // removes a deleted group from its registry

	admin    iolock.Mutex // held during changes of the metadata, without mu
	mu       sync.Mutex
	meta     catalog.Group // its name and id do not change
	set      group.Settings
	kind     group.Share // set.Share, which does not change
	state    *group.Group
	members  map[string]Member // those that are connected
	sessions map[string]*session
	patterns map[string][]string // of each member, also of those that have left last
	timer    *time.Timer
	next     time.Time // when timer fires; zero: it does not
	idleFrom time.Time // when the last member left
	deleted  bool
	share    *sharing    // nil: members share partitions, and none was a queue subscription
	kafka    *kafkaGroup // nil: none of Kafka's clients has used the group
	writes
	topicNews
	starts
	checkpointed
}

// session is the connection of a member.
type session struct {
	client            answer.Client
	timeout           time.Duration
	joined, committed time.Time                         // committed is zero before the first commit
	refusal           func(isQueue bool) *errcode.Error // see Joiner; nil for a queue subscription
}

// checkpointed compares the group with its last checkpoint.
type checkpointed struct {
	changed         bool // positions have moved since
	checkpointParts int
}

// topicNews says what the next tick must tell the state about topics.
type topicNews struct {
	stale  bool            // everything, because patterns or many topics have changed
	news   map[string]bool // topics that were created, deleted or opened
	listed bool            // the state knows all other topics
	// opening has the topics whose partitions are being opened for the group. Then they are fresh, until the group
	// knows where it begins.
	opening, fresh map[string]bool
}

// starts helps to choose where the group begins in partitions without a position.
type starts struct {
	created   map[string]bool                   // ids of topics that appeared while the group existed: they are read from their first record
	undecided map[group.Partition]bool          // partitions that were offline when the group began to read their topic
	restored  map[group.Partition]bool          // positions from before a restart, which may be behind the end of a log that has lost records
	ends      map[group.Partition]record.Offset // of logs in memory before the restart
	inherited bool                              // the group was created in an earlier term
	epochs    map[entry.LogID]record.Epoch      // leader epochs of the positions, see epochLocked; nil without a cluster
}

// sharesRecords reports whether each record goes to any member. Otherwise each partition belongs to one member.
func (g *Group) sharesRecords() bool { return g.kind == group.ShareRecords }

// begin starts the time after which a group without members is deleted. Call it when the coordinator has the group.
func (g *Group) begin() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.inherited && g.isPulled() { // clients may work on records of the last term
		g.idleFrom = g.idleFrom.Add(g.set.Records.AckWait)
	}
	if g.set.Inactive > 0 {
		g.scheduleLocked(g.set.Inactive)
	}
	if g.meta.Transient {
		g.scheduleLocked(0)
	}
}

// Limits of a session.
// membersMax limits the members of one group.
const membersMax = 10_000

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
	switch {
	case c.env.stateLog.Ended() != nil:
		return nil, 0, c.env.stateLog.Ended()
	case g.deleted:
		return nil, 0, errcode.New(errcode.UnknownGroup, fmt.Sprintf("group %s was just deleted", name), "join again")
	case g.kafka.members() > 0:
		return nil, 0, g.errKafka()
	case len(g.members) >= membersMax:
		return nil, 0, errcode.New(errcode.LimitExceeded, fmt.Sprintf("group %s has %d members", name, len(g.members)), "use another group")
	}
	if err := from.Refusal(g.isQueueLocked()); err != nil { // Expel may have passed the group just now
		return nil, 0, err
	}
	if user := g.state.UserOf(r.Member); user != "" && from.User != "" && user != from.User {
		return nil, 0, errcode.New(errcode.NotAllowed, fmt.Sprintf("member %s of group %s belongs to another user", r.Member, name), "choose another member id")
	}
	static := r.Member != ""
	if !static {
		r.Member = "m-" + datadir.RandomID()[:12]
	}
	if g.members == nil {
		g.members, g.sessions, g.patterns = make(map[string]Member), make(map[string]*session), make(map[string][]string)
	}
	g.forgetPatternsLocked()
	if old := g.members[r.Member]; old != nil {
		old.Fence(name, "another client has joined with the member id "+r.Member)
	}
	effects, _ := g.state.Step(time.Now(), group.Join{Member: r.Member, User: from.User, Static: static, Patterns: r.Patterns, Session: r.Session}) // cannot fail
	g.members[r.Member], g.sessions[r.Member], g.patterns[r.Member], g.stale = nil, &session{from.Client, r.Session, time.Now(), time.Time{}, from.Refusal}, r.Patterns, true
	g.runLocked(effects)
	g.members[r.Member] = m
	return &Membership{group: g, member: m, ID: r.Member}, g.state.Generation(), nil
}

// IsQueue reports whether a group serves a queue or consumer of the topic in its name.
func (c *Coordinator) IsQueue(ctx context.Context, name string) (bool, *errcode.Error) {
	g, err := c.groups.lookup(ctx, name)
	if err != nil {
		return false, err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.isQueueLocked(), nil
}

func (g *Group) isQueueLocked() bool {
	pattern, _, scoped := strings.Cut(g.meta.Name, ":")
	isOfPattern := func(p group.StoredPosition) bool { return address.Match(pattern, p.Topic) }
	return scoped && (g.share != nil || g.set.Records.Explicit || slices.ContainsFunc(g.state.Positions(), isOfPattern))
}

// Expel ends the memberships of clients that have lost the permission since their Join. Kafka's members outlive their
// connections, so refused decides about them by their user.
func (c *Coordinator) Expel(refused func(user, group string, isQueue bool) bool) {
	for _, g := range c.groups.all() {
		g.mu.Lock()
		isQueue := g.isQueueLocked()
		if c.env.stateLog.Runs() {
			g.expelKafkaLocked(func(m *classic.Member) bool { return refused(m.User, g.meta.Name, isQueue) })
		}
		for id, s := range g.sessions {
			if m := g.members[id]; m != nil && s.refusal != nil && c.env.stateLog.Runs() {
				if err := s.refusal(isQueue); err != nil {
					g.expelLocked(id, time.Now(), string(err.Code)+": "+err.What)
					g.scheduleLocked(0)
				}
			}
		}
		g.mu.Unlock()
	}
}

// expelLocked ends a membership, and reports the reason to the client.
func (g *Group) expelLocked(id string, now time.Time, reason string) {
	g.members[id].Fence(g.meta.Name, reason)
	effects, _ := g.state.Step(now, group.Leave{Member: id})
	g.removeLocked(id)
	g.runLocked(effects)
}

// forgetPatternsLocked forgets the topics of members that have left. They were kept until the next member joins.
func (g *Group) forgetPatternsLocked() {
	if len(g.members) == 0 {
		maps.DeleteFunc(g.patterns, func(id string, _ []string) bool { return !g.state.HasMember(id) })
	}
}

// Start has the member get its partitions. Call it when the answer to JOIN was sent.
func (m *Membership) Start() {
	m.group.mu.Lock()
	defer m.group.mu.Unlock()
	m.group.scheduleLocked(0)
}

// HasMoved reports whether the membership has ended with the term of its coordinator.
func (m *Membership) HasMoved() bool { return !m.group.env.stateLog.Runs() }

// step applies an event of this member, unless another client has taken its place.
func (m *Membership) step(e group.Event) *errcode.Error {
	g := m.group
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.members[m.ID] != m.member {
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
	if g.members[m.ID] != m.member {
		return group.ErrGone(m.group.meta.Name)
	}
	effects, err := g.state.Step(time.Now(), e)
	g.removeLocked(m.ID)
	if err == nil {
		g.runLocked(effects)
	}
	g.scheduleLocked(0)
	return nil
}

func (g *Group) removeLocked(id string) {
	delete(g.members, id)
	delete(g.sessions, id)
	if len(g.members) == 0 {
		g.idleFrom = time.Now() // the patterns stay, see topicsChanged
	} else if !g.state.HasMember(id) {
		delete(g.patterns, id)
	}
}

// Commit moves the positions of partitions that the member owns. done is called once, when they are stored or could not
// be; it must not block.
func (m *Membership) Commit(generation group.Generation, positions []group.Position, done func(*errcode.Error)) {
	g := m.group
	ends, err := g.checkEnds(positions)
	if err != nil {
		done(err)
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.members[m.ID] != m.member {
		done(group.ErrGone(m.group.meta.Name))
		return
	}
	for _, p := range positions {
		g.followElectionLocked(p.Partition)
	}
	for _, start := range ends { // counts the records that were deleted before the group read them
		if next, ok := g.state.Next(start.Partition); ok && next < start.Next {
			effects, _ := g.state.Step(time.Now(), group.Trim{Position: start}) // cannot fail
			g.runLocked(effects)
		}
	}
	change := g.newCommitLocked(m, positions)
	if _, err := g.state.Step(time.Now(), group.Commit{Member: m.ID, Generation: generation, Positions: positions}); err != nil {
		done(g.state.Refusal(g.meta.Name, err))
		return
	}
	g.sessions[m.ID].committed = time.Now()
	g.saveLocked(group.Save{Positions: positions}, g.trackLocked(change, done))
}

// checkEnds returns an error if a position is beyond the end of its log. Otherwise it returns the start of each log
// that does not begin at offset 0, if the position is behind it.
func (g *Group) checkEnds(positions []group.Position) (starts []group.Position, _ *errcode.Error) {
	ctx, cancel := context.WithTimeout(g.env.ctx, refreshTime)
	defer cancel()
	for _, p := range positions {
		t := g.env.broker.Topics().Lookup([]byte(p.Topic))
		if t == nil || int32(p.ID) >= t.Meta.Partitions {
			continue // the group does not own it either
		}
		if hasNoLeader(t, p.ID) {
			continue
		}
		part, _ := t.Partition(p.ID)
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
				"commit the offset behind the last record that was read")
		}
	}
	return starts, nil
}
