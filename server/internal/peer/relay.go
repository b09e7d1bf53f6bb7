package peer

import (
	"bytes"
	"context"
	"net"
	"time"
)

// IsForRelay reports whether the first line of a handshake begins a relay: a connection that carries the text protocol
// on behalf of a client.
func IsForRelay(args []byte) bool {
	first, err := parseHello(args)
	return err == nil && first.Relay
}

// DialRelay returns a relay to a broker, after the handshake.
func (m *Mesh) DialRelay(ctx context.Context, broker int32, address string) (net.Conn, error) {
	h, err := m.opt.dial(ctx, target{broker: broker, address: address, relay: true})
	if err != nil {
		return nil, reasonOf(err)
	}
	_ = h.nc.SetDeadline(time.Time{}) // on a closed connection the next call fails too
	ahead, _ := h.in.Peek(h.in.Buffered())
	return &readAhead{h.nc, bytes.NewReader(bytes.Clone(ahead))}, nil
}

// Inquire passes a short text to Options.Reply of a broker, and returns the result. It needs no link, and disturbs none,
// because it is a relay that ends with its handshake. The inquiry is sent
// before either side is authenticated, and the reply afterwards.
func (m *Mesh) Inquire(ctx context.Context, broker int32, address, inquiry string) (string, error) {
	h, err := m.opt.dial(ctx, target{broker: broker, address: address, relay: true, inquiry: inquiry})
	if err != nil {
		return "", reasonOf(err)
	}
	_ = h.nc.Close() // nothing is buffered
	return h.reply, nil
}

// readAhead is a connection of which the handshake has read some bytes too many.
type readAhead struct {
	net.Conn
	ahead *bytes.Reader
}

func (c *readAhead) Read(p []byte) (int, error) {
	if c.ahead.Len() > 0 {
		return c.ahead.Read(p)
	}
	return c.Conn.Read(p)
}

// AcceptRelay makes the handshake of a relay, and returns the connection to use. After a failure it logs the reason,
// closes nc and returns nil. It also returns nil after an inquiry.
func (m *Mesh) AcceptRelay(nc net.Conn, args []byte) net.Conn {
	h := newHandshake(nc, m.opt.Self(), m.opt.Trust)
	if first, _ := parseHello(args); first.Inquiry != "" && m.opt.Reply != nil {
		h.reply = m.opt.Reply(first.Inquiry)
		_, _ = h.accept(args) // the dialer's link reports the same failure
		_ = nc.Close()
		return nil
	}
	if _, err := h.accept(args); err != nil {
		m.report(nc.RemoteAddr(), err)
		_ = nc.Close()
		return nil
	}
	_ = h.nc.SetDeadline(time.Time{}) // as above; nothing is buffered, because the dialer has waited for the last line
	return h.nc
}
