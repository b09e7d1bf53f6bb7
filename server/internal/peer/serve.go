package peer

import (
	"fmt"
	"net"
	"sync"
)

// Peer is the connection from another broker.
type Peer struct {
	Identity
	mesh *Mesh
	wire *wire
	gone chan struct{} // closed when the connection has ended
	over chan struct{} // closed when Options.Gone has returned after that
}

// Request is a request of another broker, or a message without an answer, whose id is 0. Its body is valid until Free.
type Request struct {
	Message
	From *Peer
}

// Answer answers the request. Call it once.
func (r *Request) Answer(parts ...[]byte) { r.From.wire.send(KindAnswer, r.ID, parts...) }

// Interim sends a message about the request before its answer.
func (r *Request) Interim(parts ...[]byte) { r.From.wire.send(KindInterim, r.ID, parts...) }

// Gone returns a channel that is closed when the connection has ended.
func (p *Peer) Gone() <-chan struct{} { return p.gone }

// Post sends a message that is no answer. It returns false if the connection has ended.
func (p *Peer) Post(kind Kind, parts ...[]byte) bool { return p.wire.send(kind, 0, parts...) }

func (m *Mesh) accept(nc net.Conn, args []byte) (*Peer, error) {
	h := newHandshake(nc, m.opt.Self(), m.opt.Trust)
	first, err := h.accept(args)
	if err != nil {
		return nil, err
	}
	return &Peer{Identity: first.Identity, mesh: m, wire: newWire(h.nc, h.in), gone: make(chan struct{}), over: make(chan struct{})}, nil
}

// serve carries out the requests until the connection ends.
func (p *Peer) serve() error {
	defer close(p.over)
	stop := make(chan struct{})
	var tasks sync.WaitGroup
	tasks.Go(func() { _ = p.wire.writeAll() })
	tasks.Go(func() { p.wire.beat(beatEvery, stop) })
	p.mesh.opt.Joined(p)
	err := p.wire.reason(p.wire.receive(p.handle))
	p.wire.finish(err)
	close(p.gone)
	close(stop)
	tasks.Wait()
	p.mesh.opt.Gone(p)
	return fmt.Errorf("broker %d: %w", p.Broker, err)
}

func (p *Peer) handle(m Message) error {
	p.mesh.opt.Serve(&Request{Message: m, From: p})
	return nil
}
