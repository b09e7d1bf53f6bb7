package web

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
	"github.com/trunkline-mq/trunkline/server/internal/front/web/records"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// GateOptions configure a Gate.
type GateOptions struct {
	Service  *service.Service
	Records  *records.Log
	Listener net.Addr // of the port for clients
	Audience Audience
}

// Audience selects the requests that a server without users admits.
type Audience uint8

// The audiences.
const (
	ThisMachine  Audience = iota // from a loopback address, with a loopback Host
	LoopbackHost                 // from any address, because the published port of a container hides the sender
	Everybody
)

// Gate admits the requests of the console and the API. It is safe for concurrent use.
type Gate struct {
	GateOptions // immutable

	mu       sync.Mutex
	requests map[*exchange]struct{}
	closing  bool
	serving  sync.WaitGroup
}

// RequestsMax limits the requests in progress, because each may hold budget.Free without a reservation.
const RequestsMax = 512

// NewGate returns a gate, which must be shut down before the service.
func NewGate(o GateOptions) *Gate {
	return &Gate{GateOptions: o, requests: make(map[*exchange]struct{})}
}

// Handler answers a request that was admitted. The request's context ends with an *errcode.Error as its cause when the
// login ends or the server shuts down. The body and the answer pass at the rate of the user's quota. The answer may take
// any time, but a write fails if the client accepts nothing for some seconds. The handler limits the size of the body.
// A change outlasts its login once the handler has read the whole body.
type Handler func(http.ResponseWriter, *http.Request, *service.Client)

var (
	errOrigin = errcode.New(errcode.NotAllowed, "the request comes from a web page of another origin", "send it from a program, or from a page of this server")
	errRemote = errcode.New(errcode.NotAllowed,
		"this server has no users, so its console and API answer only requests from its own machine to localhost or 127.0.0.1",
		"add a user (docs/guides/security.md), or set auth.open_http: true to open them to everybody that reaches this port")
	errClosing = errcode.New(errcode.ShuttingDown, "the server is shutting down", "try again later, or at another broker")
	errBusy    = errcode.New(errcode.LimitExceeded, fmt.Sprintf("the server has %d HTTP requests in progress", RequestsMax), "try again later")
)

// Guard returns a handler that passes admitted requests to h, and the others to refuse, such as Fail.
func (g *Gate) Guard(h Handler, refuse func(http.ResponseWriter, *http.Request, *errcode.Error)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		protect(w.Header())
		w.Header().Set("X-Frame-Options", "DENY")
		if err := g.serve(w, r, h); err != nil {
			refuse(w, r, err)
		}
	})
}

func (g *Gate) serve(w http.ResponseWriter, r *http.Request, h Handler) *errcode.Error {
	if isForeign(r) {
		return errOrigin
	}
	ctx, cancel := context.WithCancelCause(r.Context())
	defer cancel(nil)
	x := newExchange(w, r, cancel)
	defer x.finish()
	client, as, err := logIn(g.Service, r)
	switch {
	case err != nil:
		return err
	case as.User != "":
	case g.Service.Gate().HasUsers(): // auth.anonymous_user is for the clients that existed before the users
		return access.ErrNoLogin
	case !g.Audience.includes(r):
		return errRemote
	}
	client.SetLocalAddress(g.clientAddress(r))
	if x.session, err = g.Service.Gate().Open(as, false, x.endLogin); err != nil {
		g.Service.Gate().Refused(as.Actor(r.RemoteAddr), err)
		return err
	}
	defer x.session.Close()
	if err := g.add(x); err != nil {
		return err
	}
	defer g.remove(x)
	memory := g.Service.Budget().NewReservation(budget.HTTP)
	defer memory.Release()
	if memory.Wait(ctx, g.bodyMemory(r)) != nil {
		return Ended(r.WithContext(ctx), budget.ErrFull)
	}
	r = r.WithContext(budget.NewContext(ctx, memory))
	if r.Body != http.NoBody {
		r.Body = &body{ReadCloser: r.Body, of: x}
	}
	h(x, r, client)
	return nil
}

// bodyMemory estimates the bytes for reading a body, whose buffer grows meanwhile.
func (g *Gate) bodyMemory(r *http.Request) int {
	if r.ContentLength < 0 {
		return 2 * g.Records.PayloadMax
	}
	return 2 * int(min(r.ContentLength, 3*int64(g.Records.PayloadMax))) // a form may need three bytes for one
}

// isForeign reports whether a web page of another origin has caused a request. A link from there is allowed, because
// that page cannot read the answer.
func isForeign(r *http.Request) bool {
	if r.Method == http.MethodGet && r.Header.Get("Sec-Fetch-Mode") == "navigate" && r.Header.Get("Sec-Fetch-Dest") == "document" {
		return false
	}
	asChange := *r // the check passes every GET
	asChange.Method = http.MethodPost
	return new(http.CrossOriginProtection).Check(&asChange) != nil
}

// includes reports whether a request is admitted. A Host other than localhost may be a name that a web page has made
// resolve to a loopback address. A proxy on this machine passes on the requests of other machines.
func (a Audience) includes(r *http.Request) bool {
	if a == Everybody {
		return true
	}
	host := r.Host
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	to, _ := netip.ParseAddr(strings.Trim(host, "[]"))
	from, _ := netip.ParseAddrPort(r.RemoteAddr)
	proxied := slices.ContainsFunc([]string{"Forwarded", "X-Forwarded-For", "X-Real-Ip"}, func(name string) bool { return r.Header.Get(name) != "" })
	isForLoopback := to.IsLoopback() || strings.EqualFold(host, "localhost")
	return isForLoopback && !proxied && (a == LoopbackHost || from.Addr().IsLoopback())
}

func (g *Gate) add(x *exchange) *errcode.Error {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case g.closing:
		return errClosing
	case len(g.requests) >= RequestsMax:
		return errBusy
	}
	g.requests[x] = struct{}{}
	g.serving.Add(1)
	return nil
}

func (g *Gate) remove(x *exchange) {
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.requests, x)
	g.serving.Done()
}

// Shutdown refuses further requests, and returns when all handlers have. It ends those that only read at once, and
// the others when ctx ends.
func (g *Gate) Shutdown(ctx context.Context) {
	g.endRequests(false)
	defer context.AfterFunc(ctx, func() { g.endRequests(true) })()
	g.serving.Wait()
}

func (g *Gate) endRequests(changesToo bool) {
	var ending []*exchange
	g.mu.Lock()
	g.closing = true
	for x := range g.requests {
		if changesToo || x.onlyReads {
			ending = append(ending, x)
		}
	}
	g.mu.Unlock()
	for _, x := range ending {
		x.end(errClosing)
	}
}

// Ended returns the reason for which the gate has ended a request, or else err.
func Ended(r *http.Request, err *errcode.Error) *errcode.Error {
	if why, ok := errors.AsType[*errcode.Error](context.Cause(r.Context())); ok {
		return why
	}
	return err
}

// clientAddress returns where the sender of a request reaches the port for clients.
func (g *Gate) clientAddress(r *http.Request) string {
	listener, _ := g.Listener.(*net.TCPAddr)
	local, _ := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
	if listener == nil || local == nil || !listener.IP.IsUnspecified() {
		return g.Listener.String()
	}
	return (&net.TCPAddr{IP: local.IP, Port: listener.Port}).String()
}
