package tlfake

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/command"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// consumers is a consumer group. The server's lock guards it.
type consumers struct {
	name     string
	id       string
	set      group.Settings
	state    *group.Group
	members  map[string]*conn // connected members, by id
	sessions map[string]time.Duration
	patterns map[string][]string // topics and patterns by member id; removed when a client joins an empty group
	created  map[string]bool     // ids of topics that appeared while the group existed: they are read from their first record
	unused   time.Time           // time when the last member left
	queue    queue
}

// watchInterval is how often sessions are checked.
const watchInterval = 50 * time.Millisecond

// watchGroups ends the sessions of silent members until the server is closed.
func (s *Server) watchGroups() {
	tick := time.NewTicker(watchInterval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-s.done:
			return
		}
		s.mu.Lock()
		for _, g := range s.groups {
			g.checkSessions(s)
		}
		s.tickGroupsLocked()
		s.mu.Unlock()
	}
}

// checksPerSession is the number of PINGs that a silent member gets during its session time.
const checksPerSession = 4

// checkSessions ends the membership of silent clients, and deletes a group that was not used for long.
func (g *consumers) checkSessions(s *Server) {
	now := time.Now()
	for _, id := range slices.Sorted(maps.Keys(g.members)) {
		c, session := g.members[id], g.sessions[id]
		switch idle := now.Sub(time.UnixMilli(c.heard.Load())); {
		case g.queue.subs[id] != nil:
		case !c.connected: // without CONNECT, the client may be a person and does not answer PING
		case idle >= session:
			g.fence(id, "the client was silent for longer than its session of "+address.FormatDuration(session))
		case idle >= session/checksPerSession && now.Sub(c.pinged) >= session/checksPerSession:
			c.pinged = now
			c.send(func(dst []byte) []byte { return append(dst, "PING\r\n"...) })
		}
	}
	if g.set.Inactive > 0 && len(g.members) == 0 && now.Sub(g.unused) >= g.set.Inactive {
		delete(s.groups, g.name)
	}
}

// EndSessions ends the membership of all members of a consumer group, as if they had been silent for too long. Their
// connections stay.
func (s *Server) EndSessions(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if g := s.groups[name]; g != nil {
		for _, id := range slices.Sorted(maps.Keys(g.members)) {
			g.fence(id, "the test asked for this")
		}
		s.tickGroupsLocked()
	}
}

// tickGroupsLocked updates the assignment of all groups. The server calls it after each request, so that the answer is
// sent before any event.
func (s *Server) tickGroupsLocked() {
	for _, g := range s.groups {
		g.step(group.Tick{})
		g.deliver(s)
	}
}

// updateGroupsLocked passes the current topics to all groups. If a topic was just created, the parameter created is
// this topic.
func (s *Server) updateGroupsLocked(created *topic) {
	for _, g := range s.groups {
		if created != nil && g.reads(created.name) {
			g.created[created.id] = true
		}
		g.updateTopics(s)
	}
}

func (g *consumers) reads(topic string) bool {
	for _, patterns := range g.patterns {
		if group.MatchesAny(patterns, topic) {
			return true
		}
	}
	return false
}

// updateTopics passes the topics that the members read, and the start of each partition, to the group's state.
func (g *consumers) updateTopics(s *Server) {
	var all []group.Topic
	later := g.sharesRecords() && len(g.state.Positions()) > 0 // topics without a position were created after the group had started
	for _, t := range byName(s.topics) {
		if !g.reads(t.name) {
			continue
		}
		known := g.created[t.id] || later
		for _, l := range t.parts {
			_, has := g.state.Next(l.key())
			known = known || has
		}
		start := make([]record.Offset, len(t.parts))
		for i, l := range t.parts {
			if start[i] = l.start; !known && g.set.Start == group.Latest {
				start[i] = l.next
			}
		}
		all = append(all, group.Topic{Name: t.name, ID: t.id, Start: start})
	}
	g.step(group.Topics{Topics: all})
}

func (l *log) key() group.Partition { return group.Partition{Topic: l.topic.name, ID: l.id} }

// step applies an event to the group's state and sends the resulting events to the members. Other effects are ignored.
func (g *consumers) step(e group.Event) error {
	effects, err := g.state.Step(time.Now(), e)
	for _, e := range effects {
		if g.stepQueue(e) {
			continue
		}
		switch e := e.(type) {
		case group.Assign:
			if c := g.members[e.Member]; c != nil {
				c.assign(g, e)
			}
		case group.Revoke:
			if c := g.members[e.Member]; c != nil {
				c.send(func(dst []byte) []byte { return command.AppendRevoke(dst, g.name, e.Generation, e.Partitions) })
			}
		case group.Fence:
			g.drop(e.Member, e.Reason)
		}
	}
	return err
}

// fence ends the membership of a member without a LEAVE, and reports the reason to the client.
func (g *consumers) fence(id, reason string) {
	g.drop(id, reason)
	_ = g.step(group.Leave{Member: id}) // cannot fail for a member
}

// drop removes a member's connection from the group and reports the reason to the client.
func (g *consumers) drop(id, reason string) {
	if s := g.queue.subs[id]; s != nil {
		s.async(errcode.New(errcode.UnknownGroup, "this subscription is not a member of group "+g.name+" any more: "+reason, "subscribe again"))
		s.leaveQueue(false) // its records go to other members
		s.conn.endSub(string(s.sid))
	} else if c := g.members[id]; c != nil {
		c.send(func(dst []byte) []byte { return line.AppendAsyncErr(dst, command.ErrFenced(reason), "JOIN "+g.name) })
		g.remove(id)
	}
}

func (g *consumers) remove(id string) {
	delete(g.members, id)
	delete(g.sessions, id)
	if len(g.members) == 0 {
		g.unused = time.Now()
	}
}

// assign sends an ASSIGN. If a position is before the start of the log, it moves to the start.
func (c *conn) assign(g *consumers, e group.Assign) {
	starts := make([]group.StoredPosition, len(e.Positions))
	for i, p := range e.Positions {
		if t := c.server.topics[p.Topic]; t != nil && int(p.ID) < len(t.parts) && p.Next < t.parts[p.ID].start {
			e.Positions[i].Next = t.parts[p.ID].start
			// Step cannot fail here. Its effect Save needs no action, because this server stores nothing.
			_, _ = g.state.Step(time.Now(), group.Trim{Position: e.Positions[i]})
		}
		starts[i].Position = e.Positions[i]
	}
	c.send(func(dst []byte) []byte { return command.AppendAssign(dst, g.name, e.Generation, starts) })
}

// leaveGroups ends the memberships of a connection that has ended.
func (c *conn) leaveGroups() {
	c.server.mu.Lock()
	defer c.server.mu.Unlock()
	for name, id := range c.groups {
		if g := c.server.groups[name]; g != nil && g.members[id] == c {
			g.remove(id)
			_ = g.step(group.Disconnect{Member: id}) // cannot fail for a member
		}
	}
	for _, s := range c.subs {
		s.leaveQueue(false)
	}
	c.server.tickGroupsLocked()
}

// ensureGroupLocked returns a group and creates it if necessary.
func (s *Server) ensureGroupLocked(name string, set group.Settings) (g *consumers, created bool, _ *errcode.Error) {
	if err := group.CheckName(name); err != nil {
		return nil, false, err
	}
	if g := s.groups[name]; g != nil {
		return g, false, nil
	}
	if err := set.CheckFor(name); err != nil {
		return nil, false, err
	}
	if s.groups == nil {
		s.groups = make(map[string]*consumers)
		s.wg.Go(s.watchGroups)
	}
	g = &consumers{
		name: name, id: s.newIDLocked(), set: set, state: group.New(), members: make(map[string]*conn),
		sessions: make(map[string]time.Duration), patterns: make(map[string][]string), created: make(map[string]bool), unused: time.Now(),
	}
	s.groups[name] = g
	return g, true, nil
}

// join handles JOIN.
func (c *conn) join(cmd *line.Command) (string, *errcode.Error) {
	r, err := command.ParseJoin(cmd)
	if err = cmp.Or(err, r.Check()); err != nil {
		return "", err
	}
	name, id, patterns, session := r.Group, r.Member, r.Patterns, r.Session
	if _, _, err := c.membership(cmd); err == nil {
		return "", errcode.New(errcode.BadArgs, "this connection has joined group "+name, "send LEAVE first, or join on another connection")
	}
	g, _, err := c.server.ensureGroupLocked(name, group.DefaultSettings())
	if err != nil {
		return "", err
	}
	if g.sharesRecords() {
		return "", group.ErrShareRecords(name)
	}
	static := id != ""
	if !static {
		c.server.ids++
		id = "m-" + strconv.Itoa(c.server.ids)
	}
	if len(g.members) == 0 {
		clear(g.patterns)
	}
	g.drop(id, "another client has joined with the member id "+id)
	_ = g.step(group.Join{Member: id, Static: static, Patterns: patterns, Session: session}) // cannot fail
	g.members[id], g.sessions[id], g.patterns[id] = c, session, patterns
	if c.groups == nil {
		c.groups = make(map[string]string)
	}
	c.groups[name] = id
	generation := g.state.Generation()
	g.updateTopics(c.server)
	return id + " " + strconv.FormatInt(int64(generation), 10), nil
}

// membership returns the group that a command names first, and the connection's member id in it.
func (c *conn) membership(cmd *line.Command) (*consumers, string, *errcode.Error) {
	name := cmd.Args[0]
	id := c.groups[string(name)]
	if g := c.server.groups[string(name)]; g != nil && id != "" && g.members[id] == c {
		return g, id, nil
	}
	return nil, "", command.ErrNoMember(cmd)
}

// leave handles LEAVE.
func (c *conn) leave(cmd *line.Command) (string, *errcode.Error) {
	if err := command.Count(cmd, 1, 1); err != nil {
		return "", err
	}
	g, id, err := c.membership(cmd)
	wasFenced := err != nil && c.groups[string(cmd.Args[0])] != ""
	delete(c.groups, string(cmd.Args[0]))
	if wasFenced {
		return "", nil
	}
	if err == nil {
		g.remove(id)
		_ = g.step(group.Leave{Member: id}) // cannot fail for a member
	}
	return "", err
}

// accept handles ACCEPT.
func (c *conn) accept(cmd *line.Command) (string, *errcode.Error) {
	if err := command.Count(cmd, 2, 2); err != nil {
		return "", err
	}
	g, id, err := c.membership(cmd)
	if err != nil {
		return "", err
	}
	generation, err := command.ParseGeneration(cmd.Args[1])
	if err == nil {
		_ = g.step(group.Accept{Member: id, Generation: generation}) // cannot fail for a member
	}
	return "", err
}

// commit handles COMMIT.
func (c *conn) commit(cmd *line.Command) (string, *errcode.Error) {
	if err := command.Count(cmd, 3, math.MaxInt); err != nil {
		return "", err
	}
	g, id, err := c.membership(cmd)
	if err != nil {
		return "", err
	}
	generation, err := command.ParseGeneration(cmd.Args[1])
	if err != nil {
		return "", err
	}
	all, err := command.ParsePositions(cmd.Args[2:])
	if err != nil {
		return "", err
	}
	for _, p := range all {
		if t := c.server.topics[p.Topic]; t != nil && int(p.ID) < len(t.parts) && p.Next > t.parts[p.ID].next {
			l := t.parts[p.ID]
			return "", errcode.New(errcode.OffsetOutOfRange, fmt.Sprintf("%s ends at %d, before %d", l, l.next, p.Next),
				"commit the offset after the last record that was read")
		}
	}
	if err := g.step(group.Commit{Member: id, Generation: generation, Positions: all}); err != nil {
		return "", g.state.Refusal(g.name, err)
	}
	return "", nil
}
