package memnet

import (
	"net"
	"sync"
	"syscall"
)

// backlog is the number of connections that can wait for Accept. Further ones are refused.
const backlog = 1024

// Listener accepts the connections that it is offered. It is safe for concurrent use.
type Listener struct {
	address net.Addr
	waiting chan net.Conn

	mu     sync.Mutex
	closed bool
}

// Listen returns an open listener.
func Listen(address net.Addr) *Listener {
	return &Listener{address: address, waiting: make(chan net.Conn, backlog)}
}

// Offer queues a connection for Accept, or returns syscall.ECONNREFUSED.
func (l *Listener) Offer(c net.Conn) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed || len(l.waiting) == backlog {
		return syscall.ECONNREFUSED
	}
	l.waiting <- c // there is room
	return nil
}

// Accept implements net.Listener.
func (l *Listener) Accept() (net.Conn, error) {
	c, open := <-l.waiting
	if !open {
		return nil, net.ErrClosed
	}
	return c, nil
}

// Close implements net.Listener. It closes the connections that were not accepted.
func (l *Listener) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return net.ErrClosed
	}
	l.closed = true
	close(l.waiting)
	for c := range l.waiting {
		_ = c.Close() // nothing was sent
	}
	return nil
}

// Addr implements net.Listener.
func (l *Listener) Addr() net.Addr { return l.address }
