package text

import (
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/command"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/front/jsapi"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/outbox"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/relay"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// memberships are the groups that a connection has joined.
type memberships struct {
	joined    map[string]*service.Membership // by name; only the reader uses them
	elsewhere relay.Sessions                 // of groups that other brokers run
	relayed   []string                       // topics that existed when the client of another broker sent the next SUB; only the reader uses them
	gone      bool                           // the client of another broker has ended its connection; only the reader uses it
	pulls     jsapi.ForwardedPulls
	held      *heldAcks // nil before the first one; only the reader uses them
}

// handleJoin handles JOIN <group> <topic|pattern>… [member=<id>] [session=<time>].
func (c *conn) handleJoin(cmd *line.Command) {
	if !c.box.WaitAnswered(c.stop) { // the events must follow the answer
		return
	}
	r, err := command.ParseJoin(cmd)
	name := r.Group
	if old := c.groups.joined[name]; err == nil && old != nil && !old.HasMoved() {
		err = errcode.New(errcode.BadArgs, "this connection has joined group "+name, "send LEAVE first, or join on another connection")
	}
	if err != nil {
		c.fail(cmd, err)
		return
	}
	m, generation, err := c.client.Join(c.ctx, r, c.program(), member{c, c.opt.Relay})
	if err != nil {
		c.fail(cmd, err)
		return
	}
	if c.groups.joined == nil {
		c.groups.joined = make(map[string]*service.Membership)
	}
	c.groups.joined[name] = m
	c.reply(cmd, m.ID+" "+strconv.FormatInt(int64(generation), 10), nil)
	m.Start()
}

// program describes the program at the other end, or the one for which another broker acts.
func (c *conn) program() answer.Client {
	who := answer.Client{Address: c.nc.RemoteAddr().String()}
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

// membership returns the connection's membership in the group that a command names first. The command must have from
// least to most arguments.
func (c *conn) membership(cmd *line.Command, least, most int) (*service.Membership, *errcode.Error) {
	if err := command.Count(cmd, least, most); err != nil {
		return nil, err
	}
	name := cmd.Args[0]
	if m := c.groups.joined[string(name)]; m != nil {
		return m, nil
	}
	return nil, errcode.New(errcode.StaleGeneration, fmt.Sprintf("this connection is not a member of group %s", errcode.Clip(name)), "send JOIN first")
}

// handleLeave handles LEAVE <group>.
func (c *conn) handleLeave(cmd *line.Command) {
	if !c.box.WaitAnswered(c.stop) { // commits count before the next member gets the partitions
		return
	}
	m, err := c.membership(cmd, 1, 1)
	if err == nil {
		delete(c.groups.joined, string(cmd.Args[0]))
		err = m.Leave()
	}
	c.reply(cmd, "", err)
}

// handleAccept handles ACCEPT <group> <generation>.
func (c *conn) handleAccept(cmd *line.Command) {
	m, err := c.membership(cmd, 2, 2)
	generation := group.Generation(0)
	if err == nil {
		generation, err = command.ParseGeneration(cmd.Args[1])
	}
	if err == nil {
		err = m.Accept(generation)
	}
	c.reply(cmd, "", err)
}

// handleCommit handles both forms of COMMIT.
func (c *conn) handleCommit(cmd *line.Command) {
	switch {
	case len(cmd.Args) == 0:
		c.commitTransaction(cmd)
	case c.pub.transaction != nil:
		c.reply(cmd, "staged", c.stagePositions(cmd))
	case !c.relayed(cmd):
		c.commitPositions(cmd)
	}
}

// commitPositions handles COMMIT <group> <generation> <topic>/<p>@<next>…. The answer follows when the positions are
// stored; meanwhile the connection goes on.
func (c *conn) commitPositions(cmd *line.Command) {
	var generation group.Generation
	var positions []group.Position
	m, err := c.membership(cmd, 3, math.MaxInt)
	if err == nil {
		generation, positions, err = command.ParseCommit(cmd)
	}
	if err != nil {
		c.fail(cmd, err)
		return
	}
	stored := c.box.Reserve(outbox.Request{Memory: len(positions) * positionBytes})
	m.Commit(generation, positions, func(err *errcode.Error) {
		if err != nil {
			stored.Complete(nil, line.AppendErr(nil, err))
			return
		}
		stored.Complete(nil, []byte("+OK\r\n"))
	})
}

// positionBytes is roughly the memory of one position in a commit that is being stored.
const positionBytes = 100

// member is a connection as the members of its groups see it.
type member struct {
	conn  *conn
	relay bool // see options
}

// Assign implements service.Member.
func (m member) Assign(name string, generation group.Generation, positions []group.Position) {
	m.conn.box.Send(func(dst []byte) []byte { return command.AppendAssign(dst, name, generation, positions) })
}

// Revoke implements service.Member.
func (m member) Revoke(name string, generation group.Generation, partitions []group.Partition) {
	m.conn.box.Send(func(dst []byte) []byte { return command.AppendRevoke(dst, name, generation, partitions) })
}

// Report implements service.Member.
func (m member) Report(name string, fault *errcode.Error) {
	m.conn.box.Send(func(dst []byte) []byte { return line.AppendAsyncErr(dst, fault, "JOIN "+name) })
}

// Fence implements service.Member.
func (m member) Fence(name, reason string) {
	m.conn.box.Send(func(dst []byte) []byte { return command.AppendFence(dst, name, reason) })
}

// Moved implements service.Member.
func (m member) Moved(name string) {
	if m.relay {
		m.conn.dropRelay()
		return
	}
	m.Fence(name, service.ErrMoved.What)
}

// Idle implements service.Member. A client without CONNECT is a person and need not answer PING.
func (m member) Idle(now time.Time) time.Duration {
	if m.conn.keepalive.kind.Load() == kindUnknown {
		return 0
	}
	return now.Sub(m.conn.keepalive.silentSince(steadyTime(m.conn.keepalive.lastInput.Load())))
}

// Ping implements service.Member.
func (m member) Ping() { m.conn.sendPing(nil) }

// leaveGroups ends all memberships, because the connection has ended.
func (c *conn) leaveGroups() {
	for _, m := range c.groups.joined {
		m.Disconnect()
	}
	c.groups.elsewhere.Close(!c.down.Load())
}
