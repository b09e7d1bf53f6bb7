package jsapi

import (
	"context"
	"iter"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/server/internal/live"
	"github.com/trunkline-mq/trunkline/server/internal/service"
	"github.com/trunkline-mq/trunkline/server/internal/service/gate"
	"github.com/trunkline-mq/trunkline/server/internal/service/streams"
)

// forwardedMax limits the consumers for which one connection's requests are stored. For others, the client notices a
// lost request by its timeout or by missing heartbeats.
const forwardedMax = 1024

// ForwardedPulls stores the newest request for messages that a connection has sent to each consumer of another broker.
// If that broker dies, it cannot end the requests itself. The type is safe for concurrent use, and the zero value is
// ready.
type ForwardedPulls struct {
	mu    sync.Mutex
	pulls map[string]*forwardedPull // by the subject of the request
}

type forwardedPull struct {
	reply          []byte
	coordPartition *service.CoordinatorPartition
	elected        <-chan struct{}
	unsent         bool
}

// Note stores a request for a consumer of a coordinator partition.
func (f *ForwardedPulls) Note(subject, reply []byte, coordPartition *service.CoordinatorPartition) {
	elected := coordPartition.Elected()
	f.mu.Lock()
	defer f.mu.Unlock()
	p := f.pulls[string(subject)]
	if p == nil {
		if len(f.pulls) >= forwardedMax {
			return
		}
		if f.pulls == nil {
			f.pulls = make(map[string]*forwardedPull)
		}
		p = &forwardedPull{}
		f.pulls[string(subject)] = p
	}
	p.reply, p.coordPartition, p.elected, p.unsent = append(p.reply[:0], reply...), coordPartition, elected, false
}

// NoteUnsent marks the newest request to a subject as not sent, because the coordinator cannot be reached.
func (f *ForwardedPulls) NoteUnsent(subject []byte) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if p := f.pulls[string(subject)]; p != nil {
		p.unsent = true
	}
}

// NoteAllUnsent works like NoteUnsent for all requests to a broker.
func (f *ForwardedPulls) NoteAllUnsent(broker int32) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, p := range f.pulls {
		if leader, _ := p.coordPartition.Leader(); leader == broker {
			p.unsent = true
		}
	}
}

// EndLost ends the requests that were not sent, or were sent before the present coordinator was elected.
func (f *ForwardedPulls) EndLost(to *service.Service) {
	var lost [][]byte
	f.mu.Lock()
	for subject, p := range f.pulls {
		select {
		case <-p.elected:
		default:
			if !p.unsent {
				continue
			}
		}
		lost = append(lost, p.reply)
		delete(f.pulls, subject)
	}
	f.mu.Unlock()
	for _, reply := range lost {
		to.Reply(&live.Cache{}, &live.Message{Subject: reply, Header: streams.Status(streams.StatusMoved)})
	}
}

// remoteClient stands for the output of a client of another broker.
type remoteClient int32

// Flush implements live.Receiver.
func (remoteClient) Flush() {}

// WaitCaughtUp implements live.Receiver.
func (remoteClient) WaitCaughtUp(<-chan struct{}, <-chan time.Time) {}

// ServeJetStream carries out a request that a client of another broker has sent. It may block.
func (s *API) ServeJetStream(ctx context.Context, broker int32, m *jetstream.Message) {
	c := s.service.NewClient(m.User, nil)
	c.SetLogin(gate.Trusted(m.User, m.Identity))
	c.SetAddress(m.Address)
	name, _ := GroupsOf(m.Subject)
	_, _ = c.Locate(ctx, name, false) // the sender may have stored the coordinator partition just now; the request reports a failure
	s.Handle(ctx, &Request{Client: c, Subject: string(m.Subject), Reply: m.Reply, Payload: m.Payload, From: remoteClient(broker), Remote: true})
}

// ServeAcks applies acknowledgements that clients of another broker have sent, in their order. It does not block. As on
// a client's connection, consecutive plain acknowledgements of one user and group are authorised and applied together.
func (s *API) ServeAcks(ctx context.Context, broker int32, acks iter.Seq[*jetstream.Message]) {
	var c *service.Client
	user := ""
	for m := range acks {
		if c == nil || m.User != user {
			if c != nil {
				c.FlushAcks()
			}
			c, user = s.service.NewClient(m.User, nil), m.User
		}
		if _, err := c.ResolveAPI(m.Subject); err != nil {
			continue
		}
		if IsPlainAck(m.Reply, m.Payload) {
			if added, _ := c.AddAck(m.Subject); added {
				continue
			}
		}
		c.FlushAcks()
		if !s.applyAck(ctx, c, broker, m) {
			s.postponeAck(broker, m)
		}
	}
	if c != nil {
		c.FlushAcks()
	}
}

// applyAck applies one acknowledgement, which a client of a broker has sent. It returns false if this broker cannot do that
// now, because the coordinator is changing.
func (s *API) applyAck(ctx context.Context, c *service.Client, broker int32, m *jetstream.Message) bool {
	name, _ := GroupsOf(m.Subject)
	coordPartition := s.service.Groups().Known(name)
	if !coordPartition.Runs() {
		return false
	}
	a, next, _ := s.ParseAck(ctx, c, m) // an acknowledgement without effect has no answer
	if a == nil {
		return coordPartition.Runs()
	}
	err := c.StartAcks(ctx, m.Subject, a)
	if err == nil && next != nil {
		next.From, next.Remote = remoteClient(broker), true
		s.streams.For(a.Of.Stream).Go(func(ctx context.Context) { s.Handle(ctx, next) })
	}
	return err != service.ErrMoved
}
