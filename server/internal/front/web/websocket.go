package web

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"golang.org/x/time/rate"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/service/gate"
	"github.com/trunkline-mq/trunkline/server/internal/transport"
)

// WebSocketOptions configure a port for WebSocket.
type WebSocketOptions struct {
	Port     net.Listener
	TLS      *transport.TLS // nil: there is none
	Users    *gate.Gate
	Audience Audience
	Origins  []string // of other pages that may connect, in lower case; "*": all
	Logger   *slog.Logger
}

// WebSockets is a listener whose connections have made the handshake of WebSocket. They log in by their own protocol.
type WebSockets struct {
	opt      WebSocketOptions
	http     http.Server
	accepted chan net.Conn
	ended    chan struct{}  // closed when Serve returns
	refusals rate.Sometimes // limits their log lines
}

// NewWebSockets returns a listener that has connections while Serve runs.
func NewWebSockets(o WebSocketOptions) *WebSockets {
	ws := &WebSockets{opt: o, accepted: make(chan net.Conn), ended: make(chan struct{}), refusals: rate.Sometimes{Interval: time.Second}}
	ws.http = http.Server{
		Handler: http.HandlerFunc(ws.upgrade), ReadTimeout: timeout, WriteTimeout: timeout, MaxHeaderBytes: headerBytesMax,
		ErrorLog: slog.NewLogLogger(o.Logger.Handler(), slog.LevelWarn),
	}
	return ws
}

// Serve makes handshakes until Close, and then returns nil.
func (ws *WebSockets) Serve() error {
	defer close(ws.ended)
	err := ws.http.Serve(offerTLS(&ws.http, ws.opt.Port, ws.opt.TLS, nil))
	if errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	return err
}

func (ws *WebSockets) upgrade(w http.ResponseWriter, r *http.Request) {
	protect(w.Header())
	w.Header().Set("Connection", "close") // unless it is upgraded
	if err := ws.admit(r); err != nil {
		ws.refusals.Do(func() { // a browser hides the answer from its page
			ws.opt.Logger.Warn("refused a WebSocket; at most one per second is logged", "client", r.RemoteAddr, "err", err.What, "do", err.Hint)
		})
		Refuse(w, r, err)
		return
	}
	nc, err := connOf(r).Upgrade(w, r)
	if err != nil {
		return // it is answered
	}
	select {
	case ws.accepted <- nc:
	case <-ws.ended:
		_ = nc.Close()
	}
}

var errRemoteWebSocket = errcode.New(errcode.NotAllowed,
	"this server has no users, so it accepts only WebSockets from its own machine to localhost or 127.0.0.1",
	"add a user (docs/guides/security.md), or set auth.open_http: true to open this port and the console to everybody")

func (ws *WebSockets) admit(r *http.Request) *errcode.Error {
	if !ws.opt.Users.HasUsers() && !ws.opt.Audience.includes(r) {
		return errRemoteWebSocket
	}
	origin := strings.ToLower(r.Header.Get("Origin"))
	if origin == "" || slices.Contains(ws.opt.Origins, origin) || slices.Contains(ws.opt.Origins, "*") {
		return nil
	}
	host := strings.ToLower(r.Host)
	isOwn := origin == "https://"+host || origin == "http://"+host && r.TLS == nil
	// A page can make its own name resolve to this server. That must not give it the rights of a client without a login.
	if isOwn && (ws.opt.Users.NeedsLogin() || LoopbackHost.includes(r)) {
		return nil
	}
	hint := "add it to websocket.origins"
	if _, originHost, _ := strings.Cut(origin, "://"); originHost == "" {
		hint = "local files and sandboxed pages have no origin that can be listed; serve the page over HTTP, and list that origin in websocket.origins"
	}
	return errcode.New(errcode.NotAllowed, fmt.Sprintf("pages of the origin %q may not connect", errcode.Clip(origin)), hint)
}

// Accept implements net.Listener.
func (ws *WebSockets) Accept() (net.Conn, error) {
	select {
	case nc := <-ws.accepted:
		return nc, nil
	case <-ws.ended:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener. Accepted connections stay open.
func (ws *WebSockets) Close() error { return ws.http.Close() }

// Addr implements net.Listener.
func (ws *WebSockets) Addr() net.Addr { return ws.opt.Port.Addr() }
