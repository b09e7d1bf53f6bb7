package text

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/command"
	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/internal/request"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/relay"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// groupOf returns the group that a command names, and whether the command may create it. The name is empty if the command
// is about all groups, or is incomplete.
func groupOf(cmd *line.Command) (name string, creates bool) {
	args := cmd.Args
	creates = cmd.Verb == line.Join
	if cmd.Verb == line.Group && len(args) > 0 {
		args, creates = args[1:], bytes.EqualFold(args[0], []byte("CREATE"))
	}
	if len(args) == 0 {
		return "", false
	}
	return request.GroupName(string(args[0]), creates), creates
}

// locate returns the home of a group, or nil if any broker answers. The client's own broker chooses that of a new group.
func locate(ctx context.Context, client *service.Client, name string, creates bool) (*service.Home, *errcode.Error) {
	return client.Locate(ctx, name, creates && group.CheckName(name) == nil)
}

// remoteHome returns the home of the group that a command names, and its broker. The home is nil if this broker answers.
func remoteHome(ctx context.Context, client *service.Client, cmd *line.Command, isRelay bool) (*service.Home, relay.Target, *errcode.Error) {
	name, creates := groupOf(cmd)
	home, err := locate(ctx, client, name, creates && !isRelay)
	if home == nil {
		return nil, relay.Target{}, err
	}
	if cmd.Verb == line.Join || cmd.Verb == line.Group || cmd.Verb == line.Committed { // other verbs need a membership, which ends in a failover
		home.AwaitLeader(ctx)
	}
	at, elsewhere, err := home.Elsewhere(ctx)
	if !elsewhere {
		home = nil
	}
	return home, relay.Target(at), err
}

// relayed passes a command about a group on to the broker that runs it. It returns false if that is this one.
func (c *conn) relayed(cmd *line.Command) bool {
	home, at, err := remoteHome(c.ctx, c.client, cmd, c.opt.Relay)
	switch {
	case err == nil && home == nil:
		return false
	case err == nil && c.opt.Relay:
		err = service.ErrMoved
	case err == nil:
		if !c.box.WaitAnswered(c.stop) {
			return true
		}
		err = c.groups.elsewhere.At(home.ID()).Do(c.ctx, at, cmd)
	}
	if err != nil {
		c.fail(cmd, err)
	}
	return true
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

// mayRelay reports whether the connection may act for the client of another broker.
func (c *conn) mayRelay() bool {
	return c.fromBroker || c.srv.opt.Peers != nil && c.srv.opt.Peers.AllowsReleased()
}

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
