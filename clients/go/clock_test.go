package trunkline

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/trunkline-mq/trunkline/clients/go/internal/loopback"
)

// dialFake connects to a fake server.
var dialFake = new(net.Dialer).DialContext

// withFakeClock runs a test under the clock of testing/synctest. Fake servers then listen in memory, so their clients
// must connect with dialFake. The test must not be a parallel one.
func withFakeClock(t *testing.T, test func(t *testing.T)) {
	listen, dial := loopback.Listen, dialFake
	defer func() { loopback.Listen, dialFake = listen, dial }()
	var network pipeNetwork
	loopback.Listen, dialFake = network.listen, network.dial
	synctest.Test(t, test)
}

// pipeNetwork is a network in memory.
type pipeNetwork struct {
	lastPort  atomic.Int32
	listeners sync.Map // *pipeListener by address
}

func (n *pipeNetwork) listen() (net.Listener, error) {
	l := &pipeListener{
		address: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: int(n.lastPort.Add(1))},
		conns:   make(chan net.Conn),
		closed:  make(chan struct{}),
	}
	n.listeners.Store(l.address.String(), l)
	return l, nil
}

func (n *pipeNetwork) dial(_ context.Context, _, address string) (net.Conn, error) {
	found, ok := n.listeners.Load(address)
	if !ok {
		return nil, syscall.ECONNREFUSED
	}
	l := found.(*pipeListener)
	client, server := net.Pipe()
	select {
	case l.conns <- acceptedPipe{server, l.address}:
		return client, nil
	case <-l.closed:
		return nil, syscall.ECONNREFUSED
	}
}

type pipeListener struct {
	address net.Addr
	conns   chan net.Conn
	closed  chan struct{}
	once    sync.Once
}

func (l *pipeListener) Addr() net.Addr { return l.address }

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *pipeListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

// acceptedPipe has the address of its listener, which the server advertises.
type acceptedPipe struct {
	net.Conn
	address net.Addr
}

func (p acceptedPipe) LocalAddr() net.Addr { return p.address }
