package conn

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/admin"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
	"github.com/trunkline-mq/trunkline/server/internal/front/jsapi"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/outbox"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/relay"
)

// memberships are the groups that a connection has joined.
type memberships struct {
	joined    map[string]*groups.Membership // by name; only the reader uses them
	elsewhere relay.Session                 // of groups that another broker runs
	relayed   []string                      // topics that existed when the client of another broker sent the next SUB; only the reader uses them
	gone      bool                          // the client of another broker has ended its connection; only the reader uses it
	pulls     jsapi.ForwardedPulls
}

// startJetStream starts JetStream's API for the present coordinator.
func (s *Server) startJetStream() {
	s.jetstream.Store(jsapi.New(jsapi.Options{
		Broker: s.opt.Broker, Admin: &s.admin, Groups: s.opt.Groups.Current(), Subjects: s.opt.Subjects, Live: s.live, Logger: s.opt.Logger,
	}))
}

// pullRetry is how often clients are asked to repeat requests for messages that could not be passed on. After "no
// responders" alone, libraries wait for their heartbeats to fail.
const pullRetry = time.Second

// followGroups adapts JetStream's API to changes of the coordinator, and closes it when ctx ends.
func (s *Server) followGroups(ctx context.Context) {
	var closing sync.WaitGroup
	defer closing.Wait()
	var retry <-chan time.Time
	if s.opt.Peers != nil {
		retry = time.Tick(pullRetry)
	}
	for elected := s.opt.Groups.Elected(); ; {
		js := s.JetStream()
		select {
		case <-js.Groups.Replaced():
			s.startJetStream()
			closing.Go(js.Close)
		case <-elected:
			elected = s.opt.Groups.Elected()
		case <-retry:
		case <-ctx.Done():
			js.Close()
			return
		}
		for _, c := range s.openConns() {
			c.groups.pulls.EndLost(s.live)
		}
	}
}

// BrokerConnected notes that requests for messages may have been lost with the last connection to the coordinator.
func (s *Server) BrokerConnected(broker int32) {
	if leader, _ := s.opt.Broker.GroupsLeader(); leader == broker {
		for _, c := range s.openConns() {
			c.groups.pulls.NoteAllUnsent()
		}
	}
}

// dropRelay ends the connection of another broker that acts for a client, because the groups are not here. That broker
// then finds the coordinator. The caller may hold the lock of a group.
func (c *conn) dropRelay() { c.srv.serving.Go(c.abort) }

// relayed passes a command about groups on to the broker that runs the groups. It returns false if that is this one.
func (c *conn) relayed(cmd *line.Command) bool {
	if cmd.Verb == line.Join || cmd.Verb == line.Group || cmd.Verb == line.Committed { // other verbs need a membership, which ends in a failover
		c.srv.opt.Groups.AwaitLeader(c.ctx)
	}
	at, elsewhere, err := c.srv.opt.Groups.Elsewhere(c.ctx)
	switch {
	case err == nil && !elsewhere:
		return false
	case err == nil && c.opt.relay:
		err = groups.ErrMoved
	case err == nil:
		if !c.box.WaitAnswered(c.stop) {
			return true
		}
		err = c.groups.elsewhere.Do(c.ctx, relay.Target(at), cmd)
	}
	if err != nil {
		c.fail(cmd, err)
	}
	return true
}

// Connect implements relay.Owner.
func (c *conn) Connect() []byte {
	ask := connect{}
	if known := c.seen.client.Load(); known != nil {
		ask = *known
	}
	ask.Relay, ask.Address = true, c.nc.RemoteAddr().String()
	text, _ := json.Marshal(ask) // texts and numbers: this cannot fail
	return text
}

// FlushAcks implements relay.Owner.
func (c *conn) FlushAcks(ctx context.Context) { c.srv.opt.Peers.FlushToGroups(ctx) }

// Ping implements relay.Owner.
func (c *conn) Ping(queued func(number int64)) bool {
	if c.keepalive.kind.Load() == kindUnknown {
		return false
	}
	c.sendPing(queued)
	return true
}

// handleJoin handles JOIN <group> <topic|pattern>… [member=<id>] [session=<time>].
func (c *conn) handleJoin(cmd *line.Command) {
	if !c.box.WaitAnswered(c.stop) { // the events must follow the answer
		return
	}
	name, r, err := parseJoin(cmd)
	if old := c.groups.joined[name]; err == nil && old != nil && !old.HasMoved() {
		err = errcode.New(errcode.BadArgs, "this connection has joined group "+name, "send LEAVE first, or join on another connection")
	}
	if err != nil {
		c.fail(cmd, err)
		return
	}
	r.Client = c.client()
	m, generation, err := c.srv.opt.Groups.Current().Join(c.ctx, name, r, member{c, c.opt.relay})
	if err != nil {
		c.fail(cmd, err)
		return
	}
	if c.groups.joined == nil {
		c.groups.joined = make(map[string]*groups.Membership)
	}
	c.groups.joined[name] = m
	c.reply(cmd, m.ID+" "+strconv.FormatInt(int64(generation), 10), nil, nil)
	m.Start()
}

// client describes the program at the other end, or the one for which another broker acts.
func (c *conn) client() groups.Client {
	who := groups.Client{Address: c.nc.RemoteAddr().String()}
	if ask := c.seen.client.Load(); ask != nil {
		who.Name = ask.Name[:min(len(ask.Name), clientNameMax)]
		if ask.Relay && ask.Address != "" {
			who.Address = ask.Address[:min(len(ask.Address), clientNameMax)]
		}
	}
	return who
}

// clientNameMax limits the bytes that a client adds to GROUP INFO.
const clientNameMax = 200

func parseJoin(cmd *line.Command) (name string, r groups.JoinRequest, _ *errcode.Error) {
	if len(cmd.Args) < 2 {
		return "", r, errcode.New(errcode.BadArgs, fmt.Sprintf("JOIN has %d arguments", len(cmd.Args)), "use "+line.Join.Usage())
	}
	for _, arg := range cmd.Args[1:] {
		key, value, option := strings.Cut(string(arg), "=")
		switch {
		case !option:
			r.Patterns = append(r.Patterns, key)
		case key == "member" && value != "":
			r.ID = value
		case key == "session":
			d, err := address.ParseDuration(value)
			if err != nil || d <= 0 {
				return "", r, errcode.New(errcode.BadArgs, fmt.Sprintf("session %q is no time", clip([]byte(value))), "write a number and a unit, such as session=10s")
			}
			r.Session = d
		default:
			return "", r, errcode.New(errcode.BadArgs, fmt.Sprintf("%q is no option of JOIN", clip(arg)), "use "+line.Join.Usage())
		}
	}
	return string(cmd.Args[0]), r, nil
}

// membership returns the connection's membership in a group.
func (c *conn) membership(name []byte) (*groups.Membership, *errcode.Error) {
	if m := c.groups.joined[string(name)]; m != nil {
		return m, nil
	}
	return nil, errcode.New(errcode.StaleGeneration, fmt.Sprintf("this connection is no member of group %s", clip(name)), "send JOIN first")
}

// handleLeave handles LEAVE <group>.
func (c *conn) handleLeave(cmd *line.Command) {
	if len(cmd.Args) != 1 {
		c.fail(cmd, errcode.New(errcode.BadArgs, fmt.Sprintf("LEAVE has %d arguments", len(cmd.Args)), "use "+line.Leave.Usage()))
		return
	}
	if !c.box.WaitAnswered(c.stop) { // commits count before the next member gets the partitions
		return
	}
	m, err := c.membership(cmd.Args[0])
	if err == nil {
		delete(c.groups.joined, string(cmd.Args[0]))
		err = m.Leave()
	}
	c.reply(cmd, "", nil, err)
}

// handleAccept handles ACCEPT <group> <generation>.
func (c *conn) handleAccept(cmd *line.Command) {
	if len(cmd.Args) != 2 {
		c.fail(cmd, errcode.New(errcode.BadArgs, fmt.Sprintf("ACCEPT has %d arguments", len(cmd.Args)), "use "+line.Accept.Usage()))
		return
	}
	m, err := c.membership(cmd.Args[0])
	generation := group.Generation(0)
	if err == nil {
		generation, err = parseGeneration(cmd.Args[1])
	}
	if err == nil {
		err = m.Accept(generation)
	}
	c.reply(cmd, "", nil, err)
}

func parseGeneration(arg []byte) (group.Generation, *errcode.Error) {
	n, err := strconv.ParseUint(string(arg), 10, 63)
	if err != nil {
		return 0, errcode.New(errcode.BadArgs, fmt.Sprintf("generation %q is not a number", clip(arg)), "send the number of the newest ASSIGN or REVOKE")
	}
	return group.Generation(n), nil
}

// handleCommit handles COMMIT <group> <generation> <topic>/<p>@<next>…. The answer follows when the positions are
// stored; meanwhile the connection goes on.
func (c *conn) handleCommit(cmd *line.Command) {
	m, generation, positions, err := c.parseCommit(cmd)
	if err != nil {
		c.fail(cmd, err)
		return
	}
	answer := c.box.Reserve(outbox.Request{Memory: len(positions) * positionBytes})
	m.Commit(generation, positions, func(err *errcode.Error) {
		if err != nil {
			answer.Complete(nil, line.AppendErr(nil, err))
			return
		}
		answer.Complete(nil, []byte("+OK\r\n"))
	})
}

// positionBytes is roughly the memory of one position in a commit that is being stored.
const positionBytes = 100

func (c *conn) parseCommit(cmd *line.Command) (m *groups.Membership, g group.Generation, all []group.Position, err *errcode.Error) {
	if len(cmd.Args) < 3 {
		return nil, 0, nil, errcode.New(errcode.BadArgs, fmt.Sprintf("COMMIT has %d arguments", len(cmd.Args)), "use "+line.Commit.Usage())
	}
	if m, err = c.membership(cmd.Args[0]); err != nil {
		return nil, 0, nil, err
	}
	if g, err = parseGeneration(cmd.Args[1]); err != nil {
		return nil, 0, nil, err
	}
	for _, arg := range cmd.Args[2:] {
		addr, err := admin.ParseRead(arg)
		switch {
		case err != nil:
			return nil, 0, nil, err
		case addr.Partition == partition.None || addr.Position.Kind != address.Offset:
			return nil, 0, nil, errcode.New(errcode.BadAddress, fmt.Sprintf("%q names no partition or no offset", clip(arg)), "use "+line.Commit.Usage())
		}
		all = append(all, group.Position{Partition: group.Partition{Topic: string(addr.Topic), ID: addr.Partition}, Next: record.Offset(addr.Position.N)})
	}
	return m, g, all, nil
}

// handleCommitted handles COMMITTED <group> [topic].
func (c *conn) handleCommitted(cmd *line.Command) {
	if n := len(cmd.Args); n < 1 || n > 2 {
		c.fail(cmd, errcode.New(errcode.BadArgs, fmt.Sprintf("COMMITTED has %d arguments", n), "use "+line.Committed.Usage()))
		return
	}
	if !c.box.WaitAnswered(c.stop) {
		return
	}
	topic := ""
	if len(cmd.Args) == 2 {
		topic = string(cmd.Args[1])
	}
	data, err := c.srv.opt.Groups.Current().Positions(c.ctx, string(cmd.Args[0]), topic)
	c.reply(cmd, "", data, err)
}

// handleGroup handles GROUP CREATE, LIST, INFO, LAG, ALTER, SEEK, REDRIVE, RESTORE and DELETE.
func (c *conn) handleGroup(cmd *line.Command) {
	if !c.box.WaitAnswered(c.stop) {
		return
	}
	verb, args := subcommand(cmd)
	detail, data, err := admin.Group(c.ctx, c.srv.opt.Groups.Current(), verb, args, c.pub.now)
	c.reply(cmd, detail, data, err)
}

// member is a connection as the members of its groups see it.
type member struct {
	conn  *conn
	relay bool // see options
}

// eventBytes limits the line of an event. The partitions beyond it get another line.
const eventBytes = 3500

// Assign implements groups.Member.
func (m member) Assign(name string, generation group.Generation, positions []group.Position) {
	m.event(fmt.Sprintf("ASSIGN %s %d", name, generation), len(positions), func(dst []byte, i int) []byte {
		return address.AppendAddress(dst, positions[i].Topic, positions[i].ID, positions[i].Next)
	})
}

// Revoke implements groups.Member.
func (m member) Revoke(name string, generation group.Generation, partitions []group.Partition) {
	m.event(fmt.Sprintf("REVOKE %s %d", name, generation), len(partitions), func(dst []byte, i int) []byte {
		dst = append(append(dst, partitions[i].Topic...), '/')
		return strconv.AppendInt(dst, int64(partitions[i].ID), 10)
	})
}

// event sends one or more lines that begin with head and have n items together.
func (m member) event(head string, n int, item func(dst []byte, i int) []byte) {
	m.conn.box.Send(func(dst []byte) []byte {
		begin := 0
		for i := range n {
			if i == 0 || len(dst)-begin > eventBytes {
				if i > 0 {
					dst = append(dst, "\r\n"...)
				}
				begin = len(dst)
				dst = append(dst, head...)
			}
			dst = item(append(dst, ' '), i)
		}
		return append(dst, "\r\n"...)
	})
}

// Fence implements groups.Member.
func (m member) Fence(name, reason string) {
	m.conn.box.Send(func(dst []byte) []byte {
		return line.AppendAsyncErr(dst, errcode.New(errcode.StaleGeneration, "this connection is no member any more: "+reason, "send LEAVE, then JOIN again"), "JOIN "+name)
	})
}

// Moved implements groups.Member.
func (m member) Moved(name string) {
	if m.relay {
		m.conn.dropRelay()
		return
	}
	m.Fence(name, groups.ErrMoved.What)
}

// Idle implements groups.Member. A client without CONNECT is a person and need not answer PING.
func (m member) Idle(now time.Time) time.Duration {
	if m.conn.keepalive.kind.Load() == kindUnknown {
		return 0
	}
	return now.Sub(time.UnixMilli(m.conn.keepalive.lastInput.Load()))
}

// Ping implements groups.Member.
func (m member) Ping() { m.conn.sendPing(nil) }

// leaveGroups ends all memberships, because the connection has ended.
func (c *conn) leaveGroups() {
	for _, m := range c.groups.joined {
		m.Disconnect()
	}
	c.groups.elsewhere.Close(!c.down.Load())
}
