package web

import (
	"context"
	"net"
	"net/http"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/transport"
)

// probes are answered without TLS too, because they need no login, and the checks of orchestrators often have no TLS.
var probes = []string{"/livez", "/readyz", "/healthz"}

// ServeTLS is Serve with HTTPS and HTTP on one port. t may be nil: there is no TLS.
func (s *Server) ServeTLS(l net.Listener, t *transport.TLS) error {
	if t == nil {
		return s.Serve(l)
	}
	return s.Serve(offerTLS(&s.http, l, t, probes))
}

// offerTLS prepares a server for the returned listener. If t requires TLS, only plainPaths work without it. t may be nil.
func offerTLS(s *http.Server, l net.Listener, t *transport.TLS, plainPaths []string) net.Listener {
	s.ConnContext = func(ctx context.Context, nc net.Conn) context.Context { return context.WithValue(ctx, connKey{}, nc) }
	pages := s.Handler
	s.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r = r.WithContext(r.Context()) // a copy that may be changed
		r.TLS = nil                    // it was read before the handshake
		if state := connOf(r).ConnectionState(); state.HandshakeComplete {
			r.TLS = &state
		} else if t.IsRequired() && !slices.Contains(plainPaths, r.URL.Path) {
			scheme := "https"
			if r.Header.Get("Sec-WebSocket-Key") != "" {
				scheme = "wss"
			}
			protect(w.Header())
			http.Error(w, "this server requires TLS; use "+scheme+"://", http.StatusBadRequest)
			return
		}
		pages.ServeHTTP(w, r)
	})
	return listener{l, t}
}

func connOf(r *http.Request) *transport.Conn { return r.Context().Value(connKey{}).(*conn).Conn }

type connKey struct{}

type listener struct {
	net.Listener
	tls *transport.TLS
}

func (l listener) Accept() (net.Conn, error) {
	nc, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &conn{Conn: transport.NewConn(nc), offer: l.tls}, nil
}

// conn makes the handshake in its first read, which has the deadline of the first request.
type conn struct {
	*transport.Conn
	offer *transport.TLS // nil after the first read
}

func (c *conn) Read(p []byte) (int, error) {
	if t := c.offer; t != nil {
		c.offer = nil
		begins, err := c.BeginsTLS()
		if begins {
			_ = c.SetWriteDeadline(time.Now().Add(timeout)) // the handshake fails on a closed connection
			err = c.Accept(t.ForHTTP())
		}
		if err != nil {
			_ = c.Close()
			return 0, err
		}
	}
	return c.Conn.Read(p)
}
