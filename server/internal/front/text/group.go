package text

import (
	"cmp"
	"fmt"
	"math"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/command"
	"github.com/trunkline-mq/trunkline/internal/admin/request"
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
	joined      map[string]*service.Membership // by name; only the reader uses them
	consumers   consumers
	hasConsumed bool           // the client has sent CONSUME; only the reader uses it
	reported    time.Time      // the time of the last reportInput; only the reader uses it
	elsewhere   relay.Sessions // of groups that other brokers run
	relayed     []string       // topics that existed when the client of another broker sent the next SUB; only the reader uses them
	gone        bool           // the client of another broker has ended its connection; only the reader uses it
	pulls       jsapi.ForwardedPulls
	held        *heldAcks // nil before the first one; only the reader uses them
}

// handleJoin handles JOIN <group> <topic|pattern>… [member=<id>] [session=<time>], and the CONSUME of another broker's client.
func (c *conn) handleJoin(cmd *line.Command) {
	if !c.box.WaitAnswered(c.stop) { // the events must follow the answer
		return
	}
	r, err := c.parseJoin(cmd)
	if err != nil {
		c.fail(cmd, err)
		return
	}
	to := &member{conn: c, relay: c.opt.Relay, isFollowed: cmd.Verb == line.Consume}
	if to.isFollowed && c.isTyped() {
		to.relaySession = cmp.Or(r.Session, request.SessionDefault)
	}
	m, generation, err := c.client.Join(c.ctx, r, c.program(), to)
	if err != nil {
		c.fail(cmd, err)
		return
	}
	if c.groups.joined == nil {
		c.groups.joined = make(map[string]*service.Membership)
	}
	c.groups.joined[r.Group] = m
	c.reply(cmd, joinAnswer(m.ID, generation), nil)
	m.Start()
}

// joinAnswer returns the text after +OK.
func joinAnswer(id string, generation group.Generation) string {
	return fmt.Sprintf("%s %d", id, generation)
}

// parseJoin parses JOIN or CONSUME, and refuses a second membership in one group.
func (c *conn) parseJoin(cmd *line.Command) (request.Join, *errcode.Error) {
	r, err := command.ParseJoin(cmd)
	if err != nil {
		return r, err
	}
	if c.groups.consumers.find(cmd.Args[0]) != nil || c.memberID(r.Group) != "" {
		return r, errJoined(r.Group)
	}
	delete(c.groups.joined, r.Group) // a membership that has ended
	if cmd.Verb == line.Consume || r.Session == 0 && c.isTyped() {
		r.Release = request.ReleaseTyped
	}
	return r, nil
}

func errJoined(name string) *errcode.Error {
	return errcode.New(errcode.BadArgs, "this connection has joined group "+name, "send LEAVE first, or join on another connection")
}

// isTyped reports whether the client has sent no CONNECT, and so is probably a person. For a relay, that is the client of
// the other broker.
func (c *conn) isTyped() bool {
	ask := c.seen.client.Load()
	return ask == nil || ask.Relay && ask.RelayTyped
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
	return nil, command.ErrNoMember(cmd)
}

// handleLeave handles LEAVE <group>.
func (c *conn) handleLeave(cmd *line.Command) {
	if !c.box.WaitAnswered(c.stop) { // commits count before the next member gets the partitions
		return
	}
	m, err := c.membership(cmd, 1, 1)
	if err == nil {
		delete(c.groups.joined, string(cmd.Args[0]))
		_ = m.Leave() // it fails only if the membership has ended already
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
	case c.handleForConsumer(cmd):
	case command.IsCommitThrough(cmd):
		c.refuseCommitThrough(cmd)
	case c.pub.transaction != nil:
		c.reply(cmd, "staged", c.stagePositions(cmd))
	case !c.relayed(cmd):
		c.commitPositions(cmd)
	}
}

// refuseCommitThrough refuses a COMMIT without a generation in a group that the connection does not consume.
func (c *conn) refuseCommitThrough(cmd *line.Command) {
	if c.memberID(string(cmd.Args[0])) != "" {
		c.fail(cmd, errcode.New(errcode.BadArgs, "after JOIN, a COMMIT needs the generation and the next offsets",
			"use COMMIT <group> <generation> <topic>/<partition>@<next>…"))
		return
	}
	c.fail(cmd, withHint(command.ErrNoMember(cmd), cmp.Or(c.ownCommit(), "send CONSUME first")))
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
	m.Commit(generation, positions, c.answerCommit(len(positions)))
}

// answerCommit reserves the answer to a commit of some positions, and returns the function that completes it.
func (c *conn) answerCommit(positions int) func(*errcode.Error) {
	stored := c.box.Reserve(outbox.Request{Memory: positions * positionBytes})
	return func(err *errcode.Error) {
		if err != nil {
			stored.Complete(nil, line.AppendErr(nil, err))
			return
		}
		stored.Complete(nil, []byte("+OK\r\n"))
	}
}

// positionBytes is roughly the memory of one position in a commit that is being stored.
const positionBytes = 100

// member is a connection as the members of its groups see it.
type member struct {
	conn  *conn
	relay bool // see options
	// isFollowed means that another broker follows the events for its client, and reads the records.
	isFollowed bool
	// relaySession is set if that client is a person, whose silence does not count. After this time without a sign of
	// life, the relay ends in place of the membership, so that the other broker joins again.
	relaySession time.Duration
}

// Assign implements service.Member.
func (m member) Assign(name string, generation group.Generation, positions []group.StoredPosition) {
	encode := command.AppendAssign
	if m.isFollowed {
		encode = command.AppendRelayedAssign
	}
	m.conn.box.Send(func(dst []byte) []byte { return encode(dst, name, generation, positions) })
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
	if m.relaySession > 0 && m.Idle(time.Now()) >= m.relaySession {
		m.conn.dropRelay()
		return
	}
	m.Report(name, command.ErrFenced(reason))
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
	c.disconnectConsumers()
	c.groups.elsewhere.Close(!c.down.Load())
}

func (c *conn) disconnectConsumers() {
	for _, k := range c.groups.consumers.list() {
		k.disconnect()
	}
}
