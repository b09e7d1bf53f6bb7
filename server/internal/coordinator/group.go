package groups

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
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
	coordinator *Coordinator

	admin    sync.Mutex // held during changes of the metadata, without mu
	mu       sync.Mutex
	meta     catalog.Group // its name and id do not change
	set      group.Settings
	kind     group.Share // set.Share, which does not change
	state    *group.Group
	members  map[string]Member // those that are connected
	sessions map[string]*session
	patterns map[string][]string // of each member, also of those that have left last
	storing  int                 // start positions that are being stored: members get no partitions meanwhile
	unstored bool                // start positions could not be stored
	timer    *time.Timer
	next     time.Time // when timer fires; zero: it does not
	idleFrom time.Time // when the last member left
	deleted  bool
	share    *sharing // nil: members share partitions, and none was a queue subscription
	topicNews
	starts
	checkpointed
}

// Client identifies the program of a member.
type Client struct {
	Address string `json:"address,omitempty"`     // of its connection, also if that is to another broker
	Name    string `json:"client_name,omitempty"` // from CONNECT
}

// session is the connection of a member.
type session struct {
	client            Client
	timeout           time.Duration
	joined, committed time.Time // committed is zero before the first commit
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

func (c *Coordinator) newGroup(meta catalog.Group) (*Group, error) {
	set, err := group.ParseSettings(meta.Settings)
	if err != nil {
		return nil, err
	}
	if meta.Consumer != nil {
		c.keepFailed(meta.Name, &set)
	}
	g := &Group{coordinator: c, meta: meta, set: set, kind: set.Share, state: group.New(), idleFrom: time.Now()}
	if set.Share == group.ShareRecords {
		g.share = newSharing(g)
		if pattern, _, scoped := strings.Cut(meta.Name, ":"); scoped {
			g.patterns = map[string][]string{"": {pattern}} // topics that are created before the first member comes are read, too
		}
	}
	return g, nil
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
}

// Limits of a session.
const (
	sessionDefault = 10 * time.Second
	sessionMin     = time.Second
	sessionMax     = time.Hour
	// patternsMax limits the topics and patterns of one member.
	patternsMax = 1000
	// membersMax limits the members of one group.
	membersMax = 10_000
)

// JoinRequest describes a new member.
type JoinRequest struct {
	Patterns []string      // topics, which may have wildcards
	ID       string        // of a member that may return; empty: a new one
	Session  time.Duration // 0: the default
	Client   Client
}

func (r *JoinRequest) check() *errcode.Error {
	if r.Session == 0 {
		r.Session = sessionDefault
	}
	switch {
	case len(r.Patterns) == 0:
		return errcode.New(errcode.BadArgs, "JOIN names no topic", "use JOIN <group> <topic|pattern>…")
	case len(r.Patterns) > patternsMax:
		return errcode.New(errcode.LimitExceeded, fmt.Sprintf("JOIN names %d topics", len(r.Patterns)), fmt.Sprintf("name at most %d, or use a pattern", patternsMax))
	case r.Session < sessionMin || r.Session > sessionMax:
		return errcode.New(errcode.BadArgs, fmt.Sprintf("session=%s is out of range", address.FormatDuration(r.Session)), "choose 1s to 1h")
	case r.ID != "" && group.CheckMemberID(r.ID) != nil:
		return group.CheckMemberID(r.ID)
	}
	for _, p := range r.Patterns {
		if address.HasWildcard(p) {
			if !address.ValidSubject(p) {
				return errcode.New(errcode.BadName, fmt.Sprintf("pattern %.64q is not allowed", p), "use * for one token, and > at the end for one or more")
			}
			continue
		}
		if err := address.ValidTopic(p); err != nil {
			return errcode.From(err, errcode.BadName)
		}
	}
	return nil
}

// Membership is one client's part in a group.
type Membership struct {
	group  *Group
	member Member
	ID     string
}

// Join adds a client to a group, which is created if necessary. The client gets its first partitions after Start.
func (c *Coordinator) Join(ctx context.Context, name string, r JoinRequest, m Member) (*Membership, group.Generation, *errcode.Error) {
	if err := r.check(); err != nil {
		return nil, 0, err
	}
	if err := group.CheckName(name); err != nil {
		return nil, 0, err
	}
	g, _, err := c.ensure(ctx, name, group.DefaultSettings())
	if err != nil {
		return nil, 0, err
	}
	if g.sharesRecords() {
		return nil, 0, group.ErrShareRecords(name)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case c.ended() != nil:
		return nil, 0, c.ended()
	case g.deleted:
		return nil, 0, errcode.New(errcode.UnknownGroup, fmt.Sprintf("group %s was just deleted", name), "join again")
	case len(g.members) >= membersMax:
		return nil, 0, errcode.New(errcode.LimitExceeded, fmt.Sprintf("group %s has %d members", name, len(g.members)), "use another group")
	}
	static := r.ID != ""
	if !static {
		r.ID = "m-" + datadir.RandomID()[:12]
	}
	if g.members == nil {
		g.members, g.sessions, g.patterns = make(map[string]Member), make(map[string]*session), make(map[string][]string)
	}
	g.forgetPatternsLocked()
	if old := g.members[r.ID]; old != nil {
		old.Fence(name, "another client has joined with the member id "+r.ID)
	}
	effects, _ := g.state.Step(time.Now(), group.Join{Member: r.ID, Static: static, Patterns: r.Patterns, Session: r.Session}) // cannot fail
	g.members[r.ID], g.sessions[r.ID], g.patterns[r.ID], g.stale = nil, &session{r.Client, r.Session, time.Now(), time.Time{}}, r.Patterns, true
	g.runLocked(effects)
	g.members[r.ID] = m
	return &Membership{group: g, member: m, ID: r.ID}, g.state.Generation(), nil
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
func (m *Membership) HasMoved() bool { return !m.group.coordinator.Runs() }

// step applies an event of this member, unless another client has taken its place.
func (m *Membership) step(e group.Event) *errcode.Error {
	g := m.group
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.members[m.ID] != m.member {
		return m.errGone()
	}
	effects, err := g.state.Step(time.Now(), e)
	if err != nil {
		return m.refused(err)
	}
	g.runLocked(effects)
	return nil
}

func (m *Membership) errGone() *errcode.Error {
	return errcode.New(errcode.StaleGeneration, fmt.Sprintf("this connection is no member of group %s any more", m.group.meta.Name), "join again")
}

func (m *Membership) refused(err error) *errcode.Error {
	name := m.group.meta.Name
	var at *group.PositionError
	if !errors.As(err, &at) {
		return m.errGone()
	}
	addr := address.AppendAddress(nil, at.Position.Topic, at.Position.ID, at.Position.Next)
	if errors.Is(err, group.ErrBackwards) {
		next, _ := m.group.state.Next(at.Position.Partition)
		return errcode.New(errcode.OffsetOutOfRange, fmt.Sprintf("%s is before the position %d of group %s", addr, next, name), "commit higher offsets; GROUP SEEK moves back")
	}
	return errcode.New(errcode.StaleGeneration, fmt.Sprintf("%s is not owned by this member of group %s in that generation", addr, name),
		"commit only partitions that were assigned and not revoked, with the generation of the newest event")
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
		return m.errGone()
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
		done(m.errGone())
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
	if _, err := g.state.Step(time.Now(), group.Commit{Member: m.ID, Generation: generation, Positions: positions}); err != nil {
		done(m.refused(err))
		return
	}
	g.sessions[m.ID].committed = time.Now()
	g.saveLocked(group.Save{Positions: positions}, done)
}

// checkEnds returns an error if a position is beyond the end of its log. Otherwise it returns the start of each log
// that does not begin at offset 0, if the position is behind it.
func (g *Group) checkEnds(positions []group.Position) (starts []group.Position, _ *errcode.Error) {
	ctx, cancel := context.WithTimeout(g.coordinator.ctx, refreshTime)
	defer cancel()
	for _, p := range positions {
		t := g.coordinator.broker.Lookup([]byte(p.Topic))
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
