package text

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/admin/command"
	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/relay"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// relayed passes a member's command on to the broker that runs its group. It returns false if that is this one.
func (c *conn) relayed(cmd *line.Command) bool {
	joins := cmd.Verb == line.Join || cmd.Verb == line.Consume
	route := service.GroupRoute{Creates: joins && !c.opt.Relay, NoWait: !joins} // a membership ends in a failover
	if len(cmd.Args) > 0 {
		route.Group = request.GroupName(string(cmd.Args[0]), joins)
	}
	to, err := c.client.FindGroupBroker(c.ctx, route)
	switch {
	case err != nil:
	case to == nil:
		return false
	case c.opt.Relay:
		err = service.ErrMoved
	case c.box.WaitAnswered(c.stop):
		err = c.relayTo(to, cmd)
	}
	if err != nil {
		c.fail(cmd, err)
	}
	return true
}

// relayTo sends a command to another broker, and puts the answer into the outbox.
func (c *conn) relayTo(to *service.GroupBroker, cmd *line.Command) *errcode.Error {
	isRefused, err := c.groups.elsewhere.At(to.Partition).Do(c.ctx, relay.Target(to.Remote), cmd)
	if isRefused {
		c.failTransaction(errcode.New(errcode.TransactionState, "the broker of a group has refused "+cmd.Verb.String(), ""))
	}
	return err
}

// dropRelay ends the connection of another broker that acts for a client, because the groups are not here. That broker
// then finds the coordinator. The caller may hold the lock of a group.
func (c *conn) dropRelay() { c.srv.serving.Go(c.abort) }

// handOver passes on a connection that began with PEER. A relay returns as a new connection.
func (c *conn) handOver() {
	if nc := c.srv.opt.Peers.Adopt(c.nc, c.peer); nc != nil {
		next := newConn(c.srv, nc)
		next.fromBroker = true
		c.srv.serving.Go(func() { c.srv.serve(next) })
	}
}

var errNoBroker = errcode.New(errcode.NotAllowed, "only the brokers of a cluster may connect as a relay", `leave "relay" out of CONNECT`)

// Dial implements relay.Owner.
func (c *conn) Dial(ctx context.Context, to relay.Target) (net.Conn, error) {
	return c.srv.opt.Peers.DialRelay(ctx, to.Broker, to.Address)
}

// Connect implements relay.Owner.
func (c *conn) Connect() []byte {
	ask := command.Connect{}
	if known := c.seen.client.Load(); known != nil {
		ask = *known
	}
	ask.Relay, ask.Address, ask.RelayUser = true, c.nc.RemoteAddr().String(), c.client.User()
	ask.RelayIdentity = c.client.Identity()
	ask.RelayTyped = c.isTyped()
	text, _ := json.Marshal(ask) // texts and numbers: this cannot fail
	return text
}

// FlushAcks implements relay.Owner.
func (c *conn) FlushAcks(ctx context.Context, broker int32) {
	c.srv.opt.Peers.FlushToGroups(ctx, broker)
}

// Ping implements relay.Owner.
func (c *conn) Ping(queued func(number int64)) bool {
	if c.keepalive.kind.Load() == kindUnknown {
		return false
	}
	c.sendPing(queued)
	return true
}

// relayedTopicsMax limits the topics that another broker may name for one subscription.
const relayedTopicsMax = 1 << 17

// noteRelayed handles what another broker reports about its client. "SUB existing=<id>,…" precedes the SUB that it
// belongs to. "SUB gone=true" precedes the end of the connection, if the client has caused it.
func (c *conn) noteRelayed(cmd *line.Command) {
	if string(cmd.Args[0]) == "gone=true" {
		c.groups.gone = true
		c.ok()
		return
	}
	ids, ok := bytes.CutPrefix(cmd.Args[0], []byte("existing="))
	all := append(c.groups.relayed, strings.Split(string(ids), ",")...)
	switch {
	case !ok:
		c.fail(cmd, errcode.New(errcode.BadArgs, "SUB has 1 argument", "use "+line.Sub.Usage()))
	case len(all) > relayedTopicsMax:
		c.fail(cmd, errcode.New(errcode.LimitExceeded, fmt.Sprintf("more than %d topics match the subscription", relayedTopicsMax), "use a narrower pattern"))
	default:
		c.groups.relayed = all
		c.ok()
	}
}
