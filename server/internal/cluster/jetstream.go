package cluster

import (
	"bytes"
	"context"
	"encoding/binary"
	"iter"
	"math"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/server/internal/peer"
	"github.com/trunkline-mq/trunkline/server/internal/taskset"
)

// Clients are the connections of this broker's clients.
type Clients interface {
	// ServeJetStream carries out a request for JetStream's API that has arrived at another broker.
	ServeJetStream(ctx context.Context, broker int32, m *jetstream.Message)
	// ServeAcks applies acknowledgements that have arrived at another broker. It must not block. A message is valid until
	// the next one.
	ServeAcks(ctx context.Context, broker int32, acks iter.Seq[*jetstream.Message])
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
	defer n.SendHeld(broker)
	return n.HoldForGroups(broker, m)
}

// SendHeld starts sending the messages of HoldForGroups.
func (n *Node) SendHeld(broker int32) {
	if to := n.link(broker); to != nil {
		to.Flush()
	}
}

// HoldForGroups works like PassToGroups, but the message may wait for SendHeld.
func (n *Node) HoldForGroups(broker int32, m *jetstream.Message) bool {
	to := n.link(broker)
	if to == nil || len(m.Subject) > math.MaxUint16 || len(m.Reply) > math.MaxUint16 {
		return false
	}
	var space [128]byte // on the stack
	kind := peer.KindJetStream
	head := space[:0]
	if m.User != "" {
		kind = peer.KindJetStreamUser
		head = append(space[:2], m.User...)
		if m.Address != "" {
			head = append(append(head, ' '), m.Address...)
			if m.Identity != "" { // identities need a level at which all brokers expect this
				head = append(append(head, ' '), m.Identity...)
			}
		}
		binary.BigEndian.PutUint16(head, uint16(len(head)-2))
	}
	head = binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint16(head, uint16(len(m.Subject))), uint16(len(m.Reply)))
	return to.Hold(kind, jetStreamQueueMax, head, m.Subject, m.Reply, m.Payload)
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
	m := new(jetstream.Message)
	switch {
	case !parseMessage(m, r.Kind, r.Body):
		r.Free()
	case jetstream.IsAck(m.Subject):
		n.serveAcks(r, m)
	default:
		n.tasks.Go(func() {
			defer r.Free()
			taskset.GrowStack()
			n.awaitInterest(r.From.Broker)
			ctx, cancel := context.WithTimeout(context.Background(), commandTime)
			defer cancel()
			n.clients.ServeJetStream(ctx, r.From.Broker, m)
		})
	}
}

// serveAcks applies the acknowledgement m of r, and those that have arrived with it. It ends before any other message,
// which therefore sees their effect.
func (n *Node) serveAcks(r *peer.Request, m *jetstream.Message) {
	defer r.Free()
	ctx, cancel := context.WithTimeout(context.Background(), commandTime)
	defer cancel()
	n.clients.ServeAcks(ctx, r.From.Broker, func(yield func(*jetstream.Message) bool) {
		if !yield(m) {
			return
		}
		for body := range r.Following() {
			if !parseMessage(m, r.Kind, body) || !jetstream.IsAck(m.Subject) || !yield(m) {
				return
			}
		}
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

// parseMessage reads a body into m, whose slices are then parts of it.
func parseMessage(m *jetstream.Message, kind peer.Kind, b []byte) bool {
	var user []byte
	if kind == peer.KindJetStreamUser {
		if len(b) < 2 || len(b) < 2+int(binary.BigEndian.Uint16(b)) {
			return false
		}
		end := 2 + int(binary.BigEndian.Uint16(b))
		user = b[2:end]
		b = b[end:]
	}
	if len(b) < 4 {
		return false
	}
	subject := int(binary.BigEndian.Uint16(b))
	reply := int(binary.BigEndian.Uint16(b[2:]))
	b = b[4:]
	if len(b) < subject+reply {
		return false
	}
	name, address, _ := bytes.Cut(user, []byte{' '})
	if m.User != string(name) { // consecutive acknowledgements need no copy
		m.User = string(name)
	}
	m.Subject = b[:subject]
	m.Reply = b[subject : subject+reply]
	m.Payload = b[subject+reply:]
	address, identity, _ := bytes.Cut(address, []byte{' '})
	m.Address = string(address)
	m.Identity = string(identity)
	return true
}
