package text

import (
	"context"
	"encoding/json"
	"net"

	"github.com/trunkline-mq/trunkline/internal/admin/command"
	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/relay"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// sessionForwarder forwards a command on its connection's relay, so that the answer keeps its place among the events
// of the connection's memberships.
type sessionForwarder struct {
	conn *conn
	cmd  *line.Command
}

// answeredByRelay means that the answer is in the outbox already.
type answeredByRelay struct{}

func (f sessionForwarder) Forward(_ context.Context, _ *service.Caller, to *service.GroupBroker, _ request.Admin) service.Forwarded {
	if err := f.conn.relayTo(to, f.cmd); err != nil {
		return service.Forwarded{Err: err}
	}
	return service.Forwarded{Answer: answeredByRelay{}}
}

// Forwarder forwards the requests of the other front ends, each on a new relay.
type Forwarder struct{ Peers Peers }

// Forward implements service.Forwarder.
func (f Forwarder) Forward(ctx context.Context, caller *service.Caller, to *service.GroupBroker, r request.Admin) service.Forwarded {
	words := request.Words(r)
	if err := request.CheckWords(words...); err != nil {
		return service.Forwarded{Err: err}
	}
	reply, sent, err := relay.Call(ctx, relay.Target(to.Remote), visitor{f.Peers, caller}, words)
	switch {
	case err == nil:
		return service.Forwarded{Answer: reply.Result, Err: reply.Refusal}
	case sent:
		return service.Forwarded{Err: relay.Failed(err), Progress: service.Unanswered}
	}
	return service.Forwarded{Err: relay.Failed(err), Progress: service.NotSent}
}

// visitor is the relay.Dialer of a client without a connection.
type visitor struct {
	peers  Peers
	caller *service.Caller
}

func (v visitor) Dial(ctx context.Context, to relay.Target) (net.Conn, error) {
	return v.peers.DialRelay(ctx, to.Broker, to.Address)
}

func (v visitor) Connect() []byte {
	ask := command.Connect{Relay: true, Address: v.caller.Address(), RelayUser: v.caller.User(), RelayIdentity: v.caller.Identity()}
	text, _ := json.Marshal(ask) // texts and numbers: this cannot fail
	return text
}
