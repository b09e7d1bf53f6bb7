package transport

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"sync/atomic"
	"syscall"
	"time"
)

// Conn is a connection that begins without TLS and can change to it. Like a plain connection, and unlike a tls.Conn, it
// survives a slow reader: a write fails only if the other side accepts nothing until the deadline.
//
// Only its reader calls BeginsTLS, Accept and Connect.
type Conn struct {
	net.Conn
	ahead   []byte                   // read by BeginsTLS
	span    atomic.Int64             // from the last SetWriteDeadline to its deadline; 0: no deadline
	secured atomic.Pointer[tls.Conn] // nil before the handshake

	isFramed atomic.Bool // TLS or a WebSocket runs on it, and cannot repeat a write
}

// NewConn wraps a connection.
func NewConn(nc net.Conn) *Conn { return &Conn{Conn: nc} }

// handshakeRecord is the first byte of a TLS client. No verb and no HTTP method begins with it.
const handshakeRecord = 0x16

// BeginsTLS waits for the next byte, without consuming it, and reports whether it starts a handshake.
func (c *Conn) BeginsTLS() (bool, error) {
	if len(c.ahead) == 0 {
		first := make([]byte, 1)
		if _, err := io.ReadFull(c.Conn, first); err != nil {
			return false, err
		}
		c.ahead = first
	}
	return c.ahead[0] == handshakeRecord, nil
}

// Accept makes the handshake as the server, within the deadlines of the connection.
func (c *Conn) Accept(config *tls.Config) error { return c.handshake(tls.Server(records{c}, config)) }

// Connect makes the handshake as the client, within the deadlines of the connection.
func (c *Conn) Connect(config *tls.Config) error { return c.handshake(tls.Client(records{c}, config)) }

func (c *Conn) handshake(t *tls.Conn) error {
	if err := t.Handshake(); err != nil {
		return err
	}
	c.isFramed.Store(true)
	c.secured.Store(t)
	return nil
}

// IsTLS reports whether the handshake has succeeded.
func (c *Conn) IsTLS() bool { return c.secured.Load() != nil }

// IsFramed reports whether TLS or a WebSocket runs on a connection. A read then returns one frame, even if more have arrived.
func IsFramed(nc net.Conn) bool {
	switch c := nc.(type) {
	case *Conn:
		return c.isFramed.Load()
	case *WebSocket:
		return true
	}
	return false
}

// ConnectionState returns the zero value without TLS.
func (c *Conn) ConnectionState() tls.ConnectionState {
	if t := c.secured.Load(); t != nil {
		return t.ConnectionState()
	}
	return tls.ConnectionState{}
}

// Read implements net.Conn.
func (c *Conn) Read(p []byte) (int, error) {
	if t := c.secured.Load(); t != nil {
		return t.Read(p)
	}
	return records{c}.Read(p)
}

// Write implements net.Conn.
func (c *Conn) Write(p []byte) (int, error) {
	if t := c.secured.Load(); t != nil {
		return t.Write(p)
	}
	return records{c}.Write(p)
}

// SetDeadline implements net.Conn.
func (c *Conn) SetDeadline(t time.Time) error {
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

// SetWriteDeadline implements net.Conn. With TLS, each write and each progress gets the time from now to t again.
func (c *Conn) SetWriteDeadline(t time.Time) error {
	var span time.Duration
	if !t.IsZero() {
		span = max(time.Until(t), 1)
	}
	c.span.Store(int64(span))
	return c.Conn.SetWriteDeadline(t)
}

// CloseWrite ends the sending side. Close does not send TLS's closing alert, because it must not block.
func (c *Conn) CloseWrite() error {
	if t := c.secured.Load(); t != nil {
		if err := t.CloseWrite(); err != nil {
			return err
		}
	}
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}

// SyscallConn returns the socket for sendfile and writev. With TLS it fails, because these would not encrypt.
func (c *Conn) SyscallConn() (syscall.RawConn, error) {
	if socket, ok := c.Conn.(syscall.Conn); ok && !c.isFramed.Load() {
		return socket.SyscallConn()
	}
	return nil, errors.ErrUnsupported
}

// records is the connection below TLS or a WebSocket.
type records struct{ *Conn }

func (r records) Read(p []byte) (int, error) {
	if len(r.ahead) == 0 {
		return r.Conn.Conn.Read(p)
	}
	n := copy(p, r.ahead)
	r.ahead = r.ahead[n:]
	return n, nil
}

// Write continues after a timeout, because TLS cannot, until an attempt after it makes no progress. The first timeout
// proves nothing: the kernel wakes a writer only when much of the buffer is free.
func (r records) Write(p []byte) (sent int, _ error) {
	socket := r.Conn.Conn
	if !r.isFramed.Load() { // the deadline of the handshake is not extended
		return socket.Write(p)
	}
	for again := false; ; again = true {
		if span := r.span.Load(); span != 0 {
			if err := socket.SetWriteDeadline(time.Now().Add(time.Duration(span))); err != nil {
				return sent, err
			}
		}
		n, err := socket.Write(p[sent:])
		if sent += n; again && n == 0 || !errors.Is(err, os.ErrDeadlineExceeded) {
			return sent, err
		}
	}
}
