package text

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"strings"
	"time"
	"unicode"

	"github.com/trunkline-mq/trunkline/internal/command"
	"github.com/trunkline-mq/trunkline/internal/request"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/relay"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// relayAttempts is how often Administer looks for the broker of a group. Each attempt waits through a failover.
const relayAttempts = 3

// Administer carries out a command of command.ParseAdmin for a client of another front end, as for a connection: at the
// broker that runs its group, and with a line in the audit log. local is where that client would reach the port for
// clients. The result is the text after +OK, a type of package answer, or its JSON as a json.RawMessage.
func (s *Server) Administer(ctx context.Context, client *service.Client, local string, words []string) (any, *errcode.Error) {
	cmd, err := s.commandOf(words)
	if err != nil {
		return nil, err
	}
	r, err := command.ParseAdmin(cmd)
	if err != nil {
		return nil, err
	}
	for attempt := 1; cmd.Verb == line.Group || cmd.Verb == line.Committed; attempt++ {
		home, at, err := remoteHome(ctx, client, cmd, false)
		if err != nil {
			return nil, err
		}
		if home == nil {
			break
		}
		switch reply, sent, lost := relay.Call(ctx, at, visitor{s.opt.Peers, client}, cmd); {
		case lost == nil:
			return reply.Result, reply.Refusal
		case sent && !onlyShows(r):
			return nil, errcode.Wrap(errcode.StorageUnknown, lost, relay.Failed(lost).What, "the change may or may not have been made; look at the group")
		case attempt == relayAttempts || ctx.Err() != nil:
			return nil, relay.Failed(lost)
		}
	}
	result, err := s.administer(ctx, caller{client, time.Now().UnixMilli(), local}, r)
	audit(client, cmd, r, err)
	return result, err
}

// commandOf refuses words that a connection could not have sent. In a relay they would become other words or commands.
func (s *Server) commandOf(words []string) (*line.Command, *errcode.Error) {
	cmd := &line.Command{Verb: line.Lookup([]byte(words[0]))}
	length := len(words[0])
	for i, word := range words[1:] {
		if cmd.Verb == line.Group && i == 1 && !strings.ContainsFunc(word, unicode.IsControl) {
			word = request.GroupName(word, words[1] == "CREATE")
		}
		if word == "" || strings.ContainsFunc(word, func(r rune) bool { return r <= ' ' || r == 0x7f }) {
			return nil, errcode.New(errcode.BadArgs, fmt.Sprintf("%q is empty, or has a blank or a control character", request.Clip(word)), "write names and values without them")
		}
		cmd.Args, length = append(cmd.Args, []byte(word)), length+1+len(word)
	}
	if limit := s.opt.Limits.ControlLine; length > limit {
		return nil, errcode.New(errcode.LineTooLong, fmt.Sprintf("the names and values of the request have more than %d bytes", limit), "split the request, or raise limits.control_line")
	}
	return cmd, nil
}

// visitor is the relay.Dialer of a client without a connection.
type visitor struct {
	peers  Peers
	client *service.Client
}

func (v visitor) Dial(ctx context.Context, to relay.Target) (net.Conn, error) {
	return v.peers.DialRelay(ctx, to.Broker, to.Address)
}

func (v visitor) Connect() []byte {
	text, _ := json.Marshal(command.Connect{Relay: true, Address: v.client.Address(), RelayUser: v.client.User()}) // texts and numbers: this cannot fail
	return text
}
