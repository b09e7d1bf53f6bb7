package sim

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/memnet"
)

// addressOf returns an address of a node. It is a loopback address, so a client that lacks the cluster's dialer cannot
// leave the machine.
func (w *world) addressOf(node int, port uint16) *net.TCPAddr {
	return &net.TCPAddr{IP: net.IPv4(127, 77, w.subnet, byte(node)), Port: int(port)}
}

// port is a listener, which may be closed.
type port struct {
	*memnet.Listener
	owner *sockets
}

// sockets are all connections and listeners of one process. It is safe for concurrent use.
type sockets struct {
	world *world
	node  int
	local *memnet.Listener // the Unix socket

	mu        sync.Mutex
	conns     []*memnet.Conn
	listeners []*memnet.Listener
	resumed   chan struct{} // closed at the end of a pause; nil: there is none
	closed    bool
}

func newSockets(w *world, node int) *sockets {
	local := memnet.Listen(&net.UnixAddr{Net: "unix", Name: "/simulated/local"})
	return &sockets{world: w, node: node, local: local, listeners: []*memnet.Listener{local}}
}

// listen returns nil for an empty address.
func (s *sockets) listen(address string) net.Listener {
	if address == "" {
		return nil
	}
	l := memnet.Listen(net.TCPAddrFromAddrPort(netip.MustParseAddrPort(address)))
	s.mu.Lock()
	s.listeners = append(s.listeners, l)
	s.mu.Unlock()
	s.world.mu.Lock()
	defer s.world.mu.Unlock()
	s.world.ports[address] = port{l, s}
	return l
}

// pipe returns a new connection, whose first end belongs to this process.
func (s *sockets) pipe(local, remote net.Addr) (own, other *memnet.Conn) {
	own, other = memnet.Pipe(local, remote)
	s.mu.Lock()
	defer s.mu.Unlock()
	own.SetPaused(s.resumed != nil)
	if s.closed {
		own.Abort()
	}
	s.conns = append(slices.DeleteFunc(s.conns, (*memnet.Conn).IsClosed), own)
	return own, other
}

// DialContext connects to a port of the simulated network, or to the process's own Unix socket.
func (s *sockets) DialContext(ctx context.Context, network, address string) (conn net.Conn, err error) {
	if network == "unix" {
		own, other := s.pipe(s.local.Addr(), s.local.Addr())
		conn, err = own, s.local.Offer(other)
	} else {
		conn, err = s.dialTCP(ctx, address)
	}
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: network + " " + address, Err: err}
	}
	return conn, nil
}

// entranceFor returns the sockets whose links lead to an address. For a port of the neighbour, these are its clients.
func (s *sockets) entranceFor(address string) *sockets {
	s.world.mu.Lock()
	_, isOwn := s.world.ports[address]
	s.world.mu.Unlock()
	if other := s.world.neighbour.Load(); other != nil && !isOwn {
		return other.clients
	}
	return s
}

// dialTCP waits while the link is cut.
func (s *sockets) dialTCP(ctx context.Context, address string) (net.Conn, error) {
	entrance := s.entranceFor(address)
	w := entrance.world
	w.mu.Lock()
	target, known := w.ports[address]
	w.lastPort++
	source := s.world.addressOf(s.node, w.lastPort)
	w.mu.Unlock()
	if !known {
		return nil, syscall.ECONNREFUSED
	}
	way := link{entrance, target.owner.node}
	if err := cmp.Or(way.Send(ctx, nil), way.Receive(ctx)); err != nil {
		return nil, err
	}
	w.mu.Lock()
	target = w.ports[address] // the server may have restarted meanwhile
	w.mu.Unlock()
	accepted, far := target.owner.pipe(target.Addr(), source)
	if err := target.Offer(accepted); err != nil {
		accepted.Abort()
		far.Abort()
		return nil, err
	}
	dialled, near := s.pipe(source, target.Addr())
	w.cluster.Join(entrance.node, target.owner.node, near, far)
	return dialled, nil
}

// pause holds back all messages from and to the process.
func (s *sockets) pause() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return
	}
	s.resumed = make(chan struct{})
	for _, c := range s.conns {
		c.SetPaused(true)
	}
}

func (s *sockets) resume() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.resumed == nil {
		return
	}
	close(s.resumed)
	s.resumed = nil
	for _, c := range s.conns {
		c.SetPaused(false)
	}
}

// mute drops all that the process sends from now on.
func (s *sockets) mute() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	for _, c := range s.conns {
		c.Mute()
	}
}

// close does what the kernel does at the end of a process.
func (s *sockets) close() {
	defer s.resume()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	for _, l := range s.listeners {
		_ = l.Close() // it may be closed already
	}
	for _, c := range s.conns {
		c.Abort()
	}
}

// awaitRunning waits during a pause, and fails after the end of the process.
func (s *sockets) awaitRunning(ctx context.Context) error {
	for {
		s.mu.Lock()
		closed, resumed := s.closed, s.resumed
		s.mu.Unlock()
		switch {
		case closed: // time must pass, because the goroutines of a killed server may retry in a loop
			return cmp.Or(backoff.Sleep(ctx, 100*time.Millisecond), net.ErrClosed)
		case resumed == nil:
			return nil
		}
		select {
		case <-resumed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// link carries single messages between a process and a node. It implements memstore.Link.
type link struct {
	process *sockets
	node    int
}

func (l link) Send(ctx context.Context, request []byte) error {
	if err := l.process.awaitRunning(ctx); err != nil {
		return err
	}
	return l.process.world.cluster.Pass(ctx, l.process.node, l.node, request)
}

func (l link) Receive(ctx context.Context) error {
	if err := l.process.world.cluster.Pass(ctx, l.node, l.process.node, nil); err != nil {
		return err
	}
	return l.process.awaitRunning(ctx)
}
