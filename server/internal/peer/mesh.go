package peer

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/transport"
)

// Options configure a Mesh. The callbacks must not block.
type Options struct {
	Self   func() Identity
	Trust  Trust
	Dialer transport.Dialer // nil: that of package net
	Logger *slog.Logger
	// Serve carries out a request of another broker, or handles its message without an id. The calls for one connection
	// are made one after the other.
	Serve func(r *Request)
	// Event gets a message that another broker sends beside its answers.
	Event func(broker int32, m Message)
	// Up is called when the connection of a link has begun, and Down when it has ended.
	Up, Down func(l *Link)
	// Vacant is called if nothing listens at the address of a link whose connection has ended. The process of the other
	// broker has probably died. It is called once until the next connection.
	Vacant func(l *Link)
	// Joined is called before the first request of another broker, and Gone when its connection has ended.
	Joined, Gone func(from *Peer)
	// Reply returns the result of another broker's Mesh.Inquire. If it is nil, the result is empty.
	Reply func(inquiry string) string
}

// Mesh holds the connections to all other brokers, and serves those from them. It is safe for concurrent use.
type Mesh struct {
	opt Options

	mu     sync.Mutex
	links  map[int32]*Link
	peers  map[*Peer]struct{}
	newest map[int32]uint64 // number of the newest connection from each broker
	number uint64           // of connections that were adopted
	closed bool
	fault  string // that was logged last
	tasks  sync.WaitGroup
}

// New returns a mesh without connections.
func New(o Options) *Mesh {
	if o.Dialer == nil {
		o.Dialer = new(net.Dialer)
	}
	for _, f := range []*func(*Link){&o.Up, &o.Down, &o.Vacant} {
		if *f == nil {
			*f = func(*Link) {}
		}
	}
	for _, f := range []*func(*Peer){&o.Joined, &o.Gone} {
		if *f == nil {
			*f = func(*Peer) {}
		}
	}
	return &Mesh{opt: o, links: make(map[int32]*Link), peers: make(map[*Peer]struct{}), newest: make(map[int32]uint64)}
}

// Follow keeps connections to these brokers, by id, and ends all others.
func (m *Mesh) Follow(addresses map[int32]string) {
	m.mu.Lock()
	if m.closed {
		m.mu.Unlock()
		return
	}
	var ended []*Link
	for id, l := range m.links {
		if addresses[id] != l.address {
			ended = append(ended, l)
			delete(m.links, id)
		}
	}
	for id, address := range addresses {
		if m.links[id] == nil {
			m.links[id] = newLink(&m.opt, id, address)
		}
	}
	m.mu.Unlock()
	for _, l := range ended {
		l.close(errUnlisted)
	}
}

// Link returns the link to a broker, or nil if the broker is not registered.
func (m *Mesh) Link(broker int32) *Link {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.links[broker]
}

// IsCalledBy reports whether a broker has a connection to this one.
func (m *Mesh) IsCalledBy(broker int32) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	for p := range m.peers {
		if p.Broker == broker {
			return true
		}
	}
	return false
}

// Redial ends the pause before the next attempt to connect to a broker, which has just started.
func (m *Mesh) Redial(broker int32) {
	if l := m.Link(broker); l != nil {
		select {
		case l.redial <- struct{}{}:
		default:
		}
	}
}

// Links returns all links.
func (m *Mesh) Links() []*Link {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Collect(maps.Values(m.links))
}

// Leave makes the other brokers send no more requests, and returns when all that they have sent are answered, or after
// the given time. New connections are refused.
func (m *Mesh) Leave(patience time.Duration) {
	m.mu.Lock()
	m.closed = true
	peers := slices.Collect(maps.Keys(m.peers))
	m.mu.Unlock()
	late := time.NewTimer(patience)
	defer late.Stop()
	for _, p := range peers {
		p.wire.send(kindLeaving, 0)
	}
	for _, p := range peers {
		select {
		case <-p.over:
		case <-late.C:
			return
		}
	}
}

// Close ends all connections. Requests in progress get an error.
func (m *Mesh) Close() {
	m.mu.Lock()
	m.closed = true
	links, peers := slices.Collect(maps.Values(m.links)), slices.Collect(maps.Keys(m.peers))
	m.mu.Unlock()
	for _, l := range links {
		l.close(errClosing)
	}
	for _, p := range peers {
		p.wire.close(errClosing)
	}
	m.tasks.Wait()
}

// Adopt serves a connection that began with the first line of the handshake, in the background. args is the text after
// the verb. The mesh closes the connection.
func (m *Mesh) Adopt(nc net.Conn, args []byte) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed {
		_ = nc.Close()
		return
	}
	first := bytes.Clone(args)
	m.number++
	number := m.number
	m.tasks.Go(func() {
		defer func() { _ = nc.Close() }()
		if err := m.serve(nc, first, number); err != nil {
			m.report(nc.RemoteAddr(), err)
		}
	})
}

// report logs why a connection has ended. A broker that is refused tries again every second, which is reported once.
func (m *Mesh) report(from net.Addr, err error) {
	m.mu.Lock()
	level := slog.LevelWarn
	if m.fault == err.Error() || errors.Is(err, errProbed) {
		level = slog.LevelDebug
	}
	m.fault = err.Error()
	m.mu.Unlock()
	m.opt.Logger.Log(context.Background(), level, "connection of a broker has ended", "from", from.String(), "err", err)
}

// serve serves a connection. A broker opens its connections one after the other, so a higher number means a later one.
func (m *Mesh) serve(nc net.Conn, args []byte, number uint64) error {
	p, err := m.accept(nc, args)
	if err != nil {
		return err
	}
	m.mu.Lock()
	if number < m.newest[p.Broker] { // it has ended during the handshake, and may still carry requests
		m.mu.Unlock()
		return errReplaced
	}
	m.newest[p.Broker] = number
	var earlier []*Peer
	for other := range m.peers {
		if other.Broker == p.Broker {
			earlier = append(earlier, other)
		}
	}
	closed := m.closed
	m.peers[p] = struct{}{}
	m.mu.Unlock()
	defer func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.peers, p)
	}()
	if closed {
		return errClosing
	}
	// Requests of an earlier connection must not be carried out after those of this one.
	for _, other := range earlier {
		other.wire.close(errReplaced)
		<-other.over
	}
	return p.serve()
}
