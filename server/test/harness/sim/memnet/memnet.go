// Package memnet has connections and listeners in memory. Unlike those of net.Pipe, they buffer data and have the
// addresses and errors of sockets. They wait only in ways that let the clock of testing/synctest advance.
package memnet

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

// bufferBytes is how much one direction holds before a write waits.
const bufferBytes = 2 << 20

// pipe is what the two ends of a connection share.
type pipe struct {
	mu      sync.Mutex // also guards the fields of both ends
	changed sync.Cond
	paused  bool
}

// Conn is one end of a connection. It is safe for concurrent use.
type Conn struct {
	*pipe
	other   *Conn    // immutable
	address net.Addr // immutable

	received                    bytes.Buffer
	closed, writeClosed, muted  bool
	writing                     bool // a write is incomplete, so others must wait
	readDeadline, writeDeadline time.Time
}

// Pipe returns the two ends of a connection, which have the addresses a and b.
func Pipe(a, b net.Addr) (atA, atB *Conn) {
	p := new(pipe)
	p.changed.L = &p.mu
	atA = &Conn{pipe: p, address: a}
	atB = &Conn{pipe: p, address: b, other: atA}
	atA.other = atB
	return atA, atB
}

// change applies a change, and wakes the calls that wait.
func (p *pipe) change(apply func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	apply()
	p.changed.Broadcast()
}

// waitLocked waits for a change, or until a deadline that is not zero.
func (p *pipe) waitLocked(deadline time.Time) {
	if !deadline.IsZero() {
		timer := time.AfterFunc(time.Until(deadline), func() { p.change(func() {}) })
		defer timer.Stop()
	}
	p.changed.Wait()
}

func hasPassed(deadline time.Time) bool { return !deadline.IsZero() && !time.Now().Before(deadline) }

func (c *Conn) failure(op string, cause error) error {
	return &net.OpError{Op: op, Net: c.address.Network(), Source: c.address, Addr: c.other.address, Err: cause}
}

// SetPaused holds back all data in both directions, and the end of the connection too, or lets them pass again.
func (c *Conn) SetPaused(paused bool) { c.change(func() { c.paused = paused }) }

// Mute makes later writes at this end succeed without an effect.
func (c *Conn) Mute() { c.change(func() { c.muted = true }) }

// Abort closes this end as the death of its process does. What it has written during a pause is lost.
func (c *Conn) Abort() {
	c.change(func() {
		if c.paused {
			c.other.received.Reset()
		}
		c.paused = false
		c.closed = true
	})
}

// IsClosed reports whether both ends are closed.
func (c *Conn) IsClosed() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.closed && c.other.closed
}

// Read implements net.Conn.
func (c *Conn) Read(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for {
		switch {
		case c.closed:
			return 0, c.failure("read", net.ErrClosed)
		case hasPassed(c.readDeadline):
			return 0, c.failure("read", os.ErrDeadlineExceeded)
		case c.paused:
		case c.received.Len() > 0 || len(p) == 0:
			if c.other.writing {
				c.changed.Broadcast()
			}
			return c.received.Read(p)
		case c.other.closed || c.other.writeClosed:
			return 0, io.EOF
		}
		c.waitLocked(c.readDeadline)
	}
}

// Write implements net.Conn.
func (c *Conn) Write(p []byte) (written int, _ error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.writing {
		c.changed.Wait() // the other write has the same deadline
	}
	c.writing = true
	defer c.changed.Broadcast()
	defer func() { c.writing = false }()
	for {
		switch {
		case c.closed:
			return written, c.failure("write", net.ErrClosed)
		case c.muted:
			return len(p), nil
		case c.writeClosed || c.other.closed && !c.paused:
			return written, c.failure("write", syscall.EPIPE)
		case hasPassed(c.writeDeadline):
			return written, c.failure("write", os.ErrDeadlineExceeded)
		}
		size := min(len(p)-written, bufferBytes-c.other.received.Len())
		c.other.received.Write(p[written : written+size])
		written += size
		if written == len(p) {
			return written, nil
		}
		if size > 0 {
			c.changed.Broadcast()
		}
		c.waitLocked(c.writeDeadline)
	}
}

// Close implements net.Conn. The other end still receives what was written.
func (c *Conn) Close() error {
	c.change(func() { c.closed = true })
	return nil
}

// CloseWrite ends the sending side.
func (c *Conn) CloseWrite() error {
	c.change(func() { c.writeClosed = true })
	return nil
}

// LocalAddr implements net.Conn.
func (c *Conn) LocalAddr() net.Addr { return c.address }

// RemoteAddr implements net.Conn.
func (c *Conn) RemoteAddr() net.Addr { return c.other.address }

// SetDeadline implements net.Conn.
func (c *Conn) SetDeadline(t time.Time) error {
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

// SetReadDeadline implements net.Conn.
func (c *Conn) SetReadDeadline(t time.Time) error {
	c.change(func() { c.readDeadline = t })
	return nil
}

// SetWriteDeadline implements net.Conn.
func (c *Conn) SetWriteDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.writeDeadline = t
	if c.writing {
		c.changed.Broadcast()
	}
	return nil
}
