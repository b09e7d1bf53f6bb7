package link

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

// Session is a link that is replaced after it ends, by the first caller that needs it. Its handler serves one link at a
// time.
type Session struct {
	opt     *Options
	purpose string
	handler Handler
	closed  chan struct{}
	shut    sync.Once
	current atomic.Pointer[Link] // nil before the first link
	server  atomic.Pointer[string]
	turn    chan struct{} // holds a token while one caller connects or closes
	dialer  Dialer        // only for the holder of the token
}

// NewSession returns a session that connects when it is used.
func NewSession(d Dialer, h Handler) *Session {
	return &Session{opt: d.opt, purpose: d.purpose, handler: h, closed: make(chan struct{}), turn: make(chan struct{}, 1), dialer: d}
}

// Living returns the current link, or nil if it has ended.
func (s *Session) Living() *Link {
	if l := s.current.Load(); l != nil && !l.dead.Load() {
		return l
	}
	return nil
}

// Last returns the newest link, which may have ended, or nil before the first.
func (s *Session) Last() *Link { return s.current.Load() }

// Get returns the current link. If that has ended, Get connects again and retries until ctx ends. If retries are turned
// off, it only opens the first link. An error is made by fault.Maker.Link, and means that no request was sent.
func (s *Session) Get(ctx context.Context) (*Link, error) {
	l, err := s.get(ctx)
	if err != nil {
		return nil, s.opt.Errors.Link(false, err)
	}
	return l, nil
}

func (s *Session) get(ctx context.Context) (*Link, error) {
	l := s.current.Load()
	if l != nil && !l.dead.Load() {
		return l, nil
	}
	if l != nil && s.opt.Once {
		return nil, l.reason()
	}
	select {
	case s.turn <- struct{}{}:
	case <-s.closed:
		return nil, fault.ErrClosed
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	defer func() { <-s.turn }()
	select {
	case <-s.closed:
		return nil, fault.ErrClosed
	default:
	}
	if l = s.current.Load(); l != nil {
		if !l.dead.Load() {
			return l, nil // another caller was faster
		}
		l.wg.Wait() // requests on the old link must have their outcome before new ones are sent
	}
	ctx, cancel := Until(ctx, s.closed)
	defer cancel()
	conn, parser, address, err := s.dialer.Connect(ctx)
	if err != nil {
		return nil, err
	}
	s.server.Store(&address)
	l = New(conn, parser, &watch{Handler: s.handler, session: s, address: address}, s.opt)
	s.current.Store(l)
	return l, nil
}

// Leave ends a link of the session, so that the next one leads to another server if there is one.
func (s *Session) Leave(l *Link) {
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
	default: // another caller connects already
		return
	}
	if s.current.Load() == l && !l.dead.Load() {
		s.dialer.server++
		l.Close()
	}
}

// Close ends the session and its link, and waits for their goroutines. It is safe to call twice.
func (s *Session) Close() {
	s.shut.Do(func() { close(s.closed) })
	s.turn <- struct{}{}
	defer func() { <-s.turn }()
	if l := s.current.Load(); l != nil {
		l.Close()
	}
}

// Address returns the server of the newest link, or the first server before there is a link.
func (s *Session) Address() string {
	if a := s.server.Load(); a != nil {
		return *a
	}
	return s.opt.Servers[0]
}

// watch is a handler that reports the end of the link.
type watch struct {
	Handler
	session *Session
	address string
}

func (w *watch) Ended(err error) {
	w.session.dialer.ReportEnd(w.address, err)
	w.Handler.Ended(err)
}

// Until returns a context that ends with ctx, or with ErrClosed when stop is closed. cancel releases its resources.
func Until(ctx context.Context, stop <-chan struct{}) (_ context.Context, cancel func()) {
	ctx, end := context.WithCancelCause(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		select {
		case <-stop:
			end(fault.ErrClosed)
		case <-ctx.Done():
		}
	})
	return ctx, func() { end(nil); wg.Wait() }
}

// Dialer opens connections to the servers in turn.
type Dialer struct {
	opt     *Options
	purpose string // for logs and hooks
	server  int    // index of the server to try next
	retries bool   // even the first connection is retried
	made    bool   // a connection was opened before
}

// NewDialer returns a Dialer. If retries is false, it retries only the connections after the first one.
func NewDialer(opt *Options, purpose string, retries bool) Dialer {
	return Dialer{opt: opt, purpose: purpose, retries: retries}
}

// knownConnectTime limits one attempt to connect if there are other brokers to try.
const knownConnectTime = 5 * time.Second

// Connect tries the servers in turn until one accepts the connection or ctx ends. It pauses after each round. If
// retries are turned off, it tries each server only once. The servers are those that the user has named, and the other
// brokers that they have reported. A refused login ends the attempts, and so does a failure of TLS at every server.
func (d *Dialer) Connect(ctx context.Context) (net.Conn, *line.FrameParser, string, error) {
	o := d.opt
	if !d.made {
		d.server = int(o.Known.start.Load())
	}
	once := !d.retries && !d.made || o.Once
	slow := -1 // index of the first server that has used up its share of the time
	var last error
	untrusted, reported := 0, false // failures of TLS in a row; Refused was called
	for try := 1; ; try++ {
		all := o.servers()
		left := len(all)
		if once && len(all) == len(o.Servers) { // the last one has no limit, unless it is a reported broker
			left = max(len(all)-try+1, 1)
		}
		at := all[d.server%len(all)]
		result, silent := o.connectOne(ctx, at, left)
		address, err := result.Address, result.err
		if silent && slow < 0 {
			slow = d.server
		}
		if err == nil {
			if slow >= 0 {
				o.Known.start.Store(int64(d.server % len(all)))
			}
			d.made = true
			o.Log.Info("connected", "component", d.purpose, "server", address, "tries", try)
			o.Connected(d.purpose, address, try)
			return result.Conn, result.Parser, address, nil
		}
		d.server++
		if last == nil || ctx.Err() == nil && (!isRefusal(last) || isRefusal(err) || errors.Is(err, fault.ErrNotAllowed)) {
			last = err // the end of ctx, or a server that is down, would hide the reason of the earlier failures
		}
		if untrusted++; !errors.Is(err, fault.ErrTLS) {
			untrusted = 0
		}
		if once && try == len(all) && slow >= 0 && ctx.Err() == nil && len(all) == len(o.Servers) {
			d.server = slow // the others have failed, so it gets the rest of the time
			continue
		}
		if once && try >= len(all) || errors.Is(err, fault.ErrNotAllowed) || untrusted >= len(all) {
			return nil, nil, "", last
		}
		if isRefusal(err) && !once && !reported {
			reported = true
			o.Log.Warn("connection refused; will retry", "component", d.purpose, "server", address, "err", err)
			o.Refused(err)
		}
		o.Log.Debug("cannot connect", "component", d.purpose, "server", address, "tries", try, "err", err)
		if try%len(all) == 0 {
			if err := o.Backoff.Wait(ctx, try/len(all)); err != nil {
				return nil, nil, "", fmt.Errorf("%w: %w", last, err)
			}
		} else if ctx.Err() != nil {
			return nil, nil, "", fmt.Errorf("%w: %w", last, context.Cause(ctx))
		}
	}
}

// isRefusal reports whether a connection to a running server has failed for a reason that may last.
func isRefusal(err error) bool {
	return errors.Is(err, fault.ErrTLS) || errors.Is(err, fault.ErrNoToken) ||
		fault.HasCode(err, errcode.LimitExceeded) || fault.HasCode(err, errcode.AuthUnavailable)
}

// connectOne tries to connect to the first of some servers that are left to try. If there are others, it uses only its
// share of the time. silent reports that this share has ended.
func (o *Options) connectOne(ctx context.Context, to Broker, left int) (_ dialed, silent bool) {
	if left == 1 {
		return o.dial(ctx, to), false
	}
	share := knownConnectTime
	if end, ok := ctx.Deadline(); ok {
		share = min(share, time.Until(end)/time.Duration(left))
	}
	end := time.Now().Add(share)
	limit, cancel := context.WithDeadline(ctx, end)
	defer cancel()
	d := o.reach(limit, to)
	return d, d.err != nil && !time.Now().Before(end)
}

// ReportEnd reports that a connection to a server has ended, unless this side closed it.
func (d *Dialer) ReportEnd(address string, err error) { d.opt.ReportEnd(d.purpose, address, err) }

// ReportEnd reports that a connection has ended, unless this side closed it.
func (o *Options) ReportEnd(purpose, address string, err error) {
	if !errors.Is(err, fault.ErrClosed) {
		o.Log.Warn("connection ended", "component", purpose, "server", address, "err", err)
		o.Disconnected(purpose, address, err)
	}
}
