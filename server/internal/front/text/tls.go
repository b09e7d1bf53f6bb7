package text

import (
	"errors"
	"fmt"
	"net"
	"os"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/transport"
)

// eitherTime is how long INFO is delayed for clients that begin with the handshake, if other clients are served too.
const eitherTime = 250 * time.Millisecond

var (
	errNeedsTLS = errcode.Wrap(errcode.NotSupported, line.ErrPlain, "this server requires TLS",
		"use a client that starts it after INFO, such as trunkline -s tls://HOST:PORT")
	errNeedsTLSFirst = errcode.Wrap(errcode.NotSupported, line.ErrPlain, "this server requires TLS before INFO",
		"turn on the client's option for the handshake first, or use openssl s_client -connect HOST:PORT")
)

// offerTLS returns the connection of a new client. The local socket needs no TLS, and HTTP provides a WebSocket's.
func (s *Server) offerTLS(nc net.Conn) net.Conn {
	_, isWebSocket := nc.(*transport.WebSocket)
	if s.opt.TLS == nil || isWebSocket || nc.RemoteAddr().Network() != "tcp" {
		return nc
	}
	return transport.NewConn(nc)
}

// webSocket returns nil for other connections.
func (c *conn) webSocket() *transport.WebSocket {
	ws, _ := c.nc.(*transport.WebSocket)
	return ws
}

// tlsOffer returns the connection if the client can or must use TLS, and otherwise nil.
func (c *conn) tlsOffer() *transport.Conn {
	if nc, ok := c.nc.(*transport.Conn); ok && !c.fromBroker {
		return nc
	}
	return nil
}

// open sends INFO and makes the handshake, in the configured order. Afterwards c.peer is set if another broker has
// connected, which starts TLS in its own handshake.
func (c *conn) open() error {
	nc, t := c.tlsOffer(), c.srv.opt.TLS
	if nc == nil {
		return c.greet()
	}
	end := time.Now().Add(t.Timeout)
	if t.Order != transport.InfoFirst {
		only, until := t.Order == transport.HandshakeFirst && t.IsRequired(), end
		if !only {
			until = time.Now().Add(eitherTime)
		}
		if err := c.awaitHandshake(nc, until, end); err != nil {
			return err
		}
		if only && !nc.IsTLS() {
			return c.awaitConnect(errNeedsTLSFirst)
		}
	}
	if err := c.greet(); err != nil || nc.IsTLS() {
		return err
	}
	// The handshake must not overtake INFO. A client that is silent until the end counts as one without TLS.
	if c.parser.Buffered() == 0 && c.box.WaitSent(c.stop) {
		if err := c.awaitHandshake(nc, end, end); err != nil {
			return err
		}
	}
	if t.IsRequired() && !nc.IsTLS() {
		return c.awaitConnect(errNeedsTLS)
	}
	return nil
}

// awaitHandshake makes the handshake if the client begins one before until. It must be complete at end.
func (c *conn) awaitHandshake(nc *transport.Conn, until, end time.Time) error {
	defer c.readUntil(time.Time{})
	c.readUntil(until)
	if begins, _ := nc.BeginsTLS(); !begins { // the next read finds the end of the connection too
		return nil
	}
	c.readUntil(end)
	_ = nc.SetWriteDeadline(end) // the handshake fails on a closed connection
	err := nc.Accept(c.srv.opt.TLS.ForClients())
	if err == nil {
		return nil
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		err = errors.New("it was not complete within tls.handshake_timeout")
	}
	c.srv.failedHandshakes.Do(func() {
		c.log.Warn("TLS handshake failed; at most one failure per second is logged", "err", fmt.Sprintf("%.300s", err))
	})
	c.box.Kill() // the client cannot read plain text
	return fmt.Errorf("TLS handshake: %w", err)
}

// readUntil sets the deadline of the reader, unless a passed one has to stop it.
func (c *conn) readUntil(t time.Time) {
	_ = c.nc.SetReadDeadline(t)
	if c.down.Load() || c.ctx.Err() != nil {
		_ = c.nc.SetReadDeadline(time.Now())
	}
}
