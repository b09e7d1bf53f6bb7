package cluster

import (
	"context"
	"encoding/binary"
	"math"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/backoff"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/server/internal/peer"
)

// Clients are the connections of this broker's clients.
type Clients interface {
	// ServeJetStream carries out a request for JetStream's API that has arrived at another broker.
	ServeJetStream(ctx context.Context, broker int32, m *jetstream.Message)
	// BrokersChanged is called when other brokers run than before. Clients get their addresses.
	BrokersChanged()
	// BrokerConnected is called when the link to a broker has a new connection. It must not block.
	BrokerConnected(broker int32)
}

// The body of KindJetStream has the lengths of subject and reply in two bytes each, then these and the payload.
// That of KindJetStreamUser begins with a length in two bytes and a text, and continues alike. The text is the name of
// the user, and perhaps a blank and the client's address.

// jetStreamQueueMax is the number of bytes that may wait on a connection before requests are refused.
const jetStreamQueueMax = 8 << 20

// PassToGroups sends a message to the broker that runs its stream.
func (n *Node) PassToGroups(broker int32, m *jetstream.Message) bool {
	if len(m.Subject) > math.MaxUint16 || len(m.Reply) > math.MaxUint16 {
		return false
	}
	to := n.link(broker)
	kind, head := peer.KindJetStream, []byte(nil)
	if m.User != "" {
		from := m.User
		if m.Address != "" {
			from += " " + m.Address
		}
		kind, head = peer.KindJetStreamUser, append(binary.BigEndian.AppendUint16(make([]byte, 0, 6+len(from)), uint16(len(from))), from...)
	}
	head = binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint16(head, uint16(len(m.Subject))), uint16(len(m.Reply)))
	return to != nil && to.Post(kind, jetStreamQueueMax, head, m.Subject, m.Reply, m.Payload)
}

// FlushToGroups implements text.Peers. Messages are handled in their order, and every version refuses an empty command.
func (n *Node) FlushToGroups(ctx context.Context, broker int32) {
	if to := n.link(broker); to != nil {
		if m, err := to.Call(ctx, peer.KindCall); err == nil {
			m.Free()
		}
	}
}

// serveJetStream handles a message of PassToGroups. Requests may block, so each has a goroutine.
func (n *Node) serveJetStream(r *peer.Request) {
	m, ok := parseMessage(r.Kind, r.Body)
	if !ok {
		r.Free()
		return
	}
	serve := func() {
		defer r.Free()
		ctx, cancel := context.WithTimeout(context.Background(), carryTime)
		defer cancel()
		n.clients.ServeJetStream(ctx, r.From.Broker, m)
	}
	if jetstream.IsAck(m.Subject) {
		serve()
		return
	}
	n.tasks.Go(func() {
		n.awaitInterest(r.From.Broker)
		serve()
	})
}

// interestCheck is how often awaitInterest looks for the subscriptions.
const interestCheck = 10 * time.Millisecond

// awaitInterest waits a moment until answers reach the clients of a broker. After its start, its requests can arrive
// before this broker has connected to it.
func (n *Node) awaitInterest(broker int32) {
	for begin := time.Now(); !n.subjects.Knows(broker) && time.Since(begin) < connectTime; {
		if backoff.Sleep(n.ctx, interestCheck) != nil {
			return
		}
	}
}

func parseMessage(kind peer.Kind, b []byte) (*jetstream.Message, bool) {
	var user []byte
	if kind == peer.KindJetStreamUser {
		if len(b) < 2 || len(b) < 2+int(binary.BigEndian.Uint16(b)) {
			return nil, false
		}
		end := 2 + int(binary.BigEndian.Uint16(b))
		user, b = b[2:end], b[end:]
	}
	if len(b) < 4 {
		return nil, false
	}
	subject, reply := int(binary.BigEndian.Uint16(b)), int(binary.BigEndian.Uint16(b[2:]))
	if b = b[4:]; len(b) < subject+reply {
		return nil, false
	}
	name, address, _ := strings.Cut(string(user), " ")
	return &jetstream.Message{Subject: b[:subject], Reply: b[subject : subject+reply], Payload: b[subject+reply:], User: name, Address: address}, true
}
