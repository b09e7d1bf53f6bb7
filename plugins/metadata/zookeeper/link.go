package zookeeper

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
)

const (
	// answerBytesMax is the largest answer accepted from a server. The longest is the list of a bucket's keys.
	answerBytesMax = 16 << 20
	// dialTimeoutMax is the library's own.
	dialTimeoutMax = time.Second
	// againAfter is the pause before a call that lost its connection is made again.
	againAfter = 20 * time.Millisecond
)

// errAbandoned says that a call was not waited for any longer. It may still happen.
var errAbandoned = errors.New("ZooKeeper did not answer in time")

// link is a connection to any server that answers. It adds what the library lacks: the library has no contexts and no
// deadlines, blocks callers while it is not connected, and drops events that are not read.
//
// After a lost connection, the store's own link starts a new ZooKeeper session. It has nothing to lose, and all its
// watches fire. The library would set the watches again, but a race with the newest state it has seen could hide a
// change. A link of a session has no watches. It keeps its ZooKeeper session as long as possible and ends when that
// expires.
type link struct {
	opt    Options
	log    *slog.Logger
	anew   bool           // start a new ZooKeeper session
	calls  sync.WaitGroup // calls in progress, including abandoned ones and closing clients
	expire sync.Once
	// expired is closed when a session is over.
	expired chan struct{}

	mu        sync.Mutex
	client    *client
	connected bool
	since     time.Time     // when connected changed last
	changed   chan struct{} // closed and replaced by each change
	closed    bool
	granted   time.Duration // the session's timeout as the server sees it
	refusal   error         // why the last dial has failed; nil: it has not
}

// client is one of the library's, from Connect to Close. The link's mutex guards known, socket and over.
type client struct {
	conn   *zk.Conn
	ended  <-chan zk.Event // closed when its last goroutine is over
	known  bool            // authenticated, or no authentication is needed
	socket net.Conn
	over   bool
	muted  atomic.Bool // its connections send nothing any more
}

func newLink(opt Options, anew bool) (*link, error) {
	l := &link{
		opt: opt, log: opt.Logger, anew: anew, since: time.Now(), granted: opt.Session,
		expired: make(chan struct{}), changed: make(chan struct{}),
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l, l.connectLocked()
}

// connectLocked makes a client, which connects by itself.
func (l *link) connectLocked() error {
	c := &client{known: l.opt.Digest == ""}
	conn, events, err := zk.Connect(l.opt.Servers, l.opt.Session, zk.WithHostProvider(&ring{}),
		zk.WithDialer(func(network, address string, timeout time.Duration) (net.Conn, error) {
			return l.dial(c, network, address, timeout)
		}),
		zk.WithEventCallback(func(ev zk.Event) { l.event(c, ev) }),
		zk.WithLogger(quiet{l.log}), zk.WithLogInfo(false), zk.WithMaxBufferSize(answerBytesMax))
	if err != nil {
		return fmt.Errorf("set up ZooKeeper at %s: %w", strings.Join(l.opt.Servers, ","), err)
	}
	c.conn, c.ended = conn, events
	l.client = c
	if !c.known {
		l.calls.Go(func() { l.introduce(c) })
	}
	return nil
}

// quiet logs the library's messages at level debug, because the library repairs what it reports.
type quiet struct{ log *slog.Logger }

// Printf logs for debugging.
func (q quiet) Printf(format string, args ...any) {
	q.log.Debug("zookeeper client: " + fmt.Sprintf(format, args...))
}

func (l *link) dial(c *client, network, address string, timeout time.Duration) (net.Conn, error) {
	timeout = min(timeout, dialTimeoutMax, l.opt.Session/4)
	nc, err := l.opt.names.dial(network, address, timeout)
	if err == nil {
		nc, err = l.secure(nc, address)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.refusal = err; err != nil {
		return nil, err
	}
	if c.over {
		return nil, errors.Join(ErrClosed, nc.Close())
	}
	c.socket = nc
	return &wire{Conn: nc, patience: l.opt.Session / 4, granted: l.grant, muted: &c.muted}, nil
}

func (l *link) grant(session time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.anew && session != l.granted && session != l.opt.Session.Truncate(time.Millisecond) {
		l.log.Warn("ZooKeeper grants a different session timeout than cluster.session; a dead broker is noticed after the granted time",
			"granted", session.String(), "configured", l.opt.Session.String())
	}
	l.granted = session
}

// event is called by the library's goroutines, which must not wait.
func (l *link) event(c *client, ev zk.Event) {
	if ev.Type != zk.EventSession {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed || c.over || l.client != nil && l.client != c {
		return
	}
	switch ev.State {
	case zk.StateHasSession:
		l.turnLocked(true, ev.Server)
	case zk.StateDisconnected:
		was := l.connected
		l.turnLocked(false, ev.Server)
		if was && l.anew {
			l.calls.Go(func() { l.replace(c) })
		}
	case zk.StateExpired:
		l.turnLocked(false, ev.Server)
		l.expire.Do(func() { close(l.expired) })
	}
}

func (l *link) turnLocked(connected bool, server string) {
	if l.connected == connected {
		return
	}
	l.connected = connected
	if connected {
		l.log.Info("connected to ZooKeeper", "server", server, "after", time.Since(l.since).Round(time.Millisecond).String())
	} else {
		l.log.Warn("ZooKeeper is unavailable", "server", server)
	}
	l.since = time.Now()
	l.wakeLocked()
}

func (l *link) wakeLocked() {
	close(l.changed)
	l.changed = make(chan struct{})
}

// replace ends a client that lost its connection, and makes another.
func (l *link) replace(c *client) {
	l.mu.Lock()
	if !l.closed && l.client == c {
		if err := l.connectLocked(); err != nil { // no server, which cannot be: it was checked
			l.log.Error("no new connection to ZooKeeper", "err", err)
		}
	}
	l.mu.Unlock()
	l.end(c)
}

// end closes a client, and its session if a server can be reached, and waits for its goroutines.
func (l *link) end(c *client) {
	l.mu.Lock()
	again := c.over
	c.over = true
	l.mu.Unlock()
	if !again {
		c.conn.Close() // a second at most
	}
	l.mu.Lock()
	socket := c.socket
	l.mu.Unlock()
	if socket != nil {
		_ = socket.Close() // a server that hangs is not waited for
	}
	for range c.ended { // until the library closes it
	}
}

// introduce authenticates with ZooKeeper once. The library repeats it on each connection.
func (l *link) introduce(c *client) {
	for {
		err := c.conn.AddAuth("digest", []byte(l.opt.Digest))
		l.mu.Lock()
		if err == nil {
			c.known = true
			l.wakeLocked()
		}
		over, changed := c.known || c.over, l.changed
		l.mu.Unlock()
		if over {
			return
		}
		select {
		case <-changed:
		case <-time.After(againAfter):
		}
	}
}

// await waits until calls make sense.
func (l *link) await(ctx context.Context) error {
	for {
		l.mu.Lock()
		ready, closed, changed := l.connected && l.client.known, l.closed, l.changed
		l.mu.Unlock()
		switch {
		case closed:
			return ErrClosed
		case ready:
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return l.unavailable(ctx)
		}
	}
}

// unavailable returns the error for a caller whose ctx has ended while it waited for a connection.
func (l *link) unavailable(ctx context.Context) error {
	l.mu.Lock()
	away, servers := !l.connected, strings.Join(l.opt.Servers, ",")
	since := time.Since(l.since).Round(100 * time.Millisecond)
	refusal := l.refusal
	l.mu.Unlock()
	if away && refusal != nil {
		return fmt.Errorf("%w: no connection to ZooKeeper at %s for %s (%v): %w", metadata.ErrUnavailable, servers, since, refusal, ctx.Err())
	}
	if away {
		return fmt.Errorf("%w: no connection to ZooKeeper at %s for %s: %w", metadata.ErrUnavailable, servers, since, ctx.Err())
	}
	return fmt.Errorf("%w: ZooKeeper at %s is slow: %w", metadata.ErrUnavailable, servers, ctx.Err())
}

// spawn runs a call, unless the link is closed.
func (l *link) spawn(call func(*zk.Conn)) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return false
	}
	conn := l.client.conn
	l.calls.Go(func() { call(conn) })
	return true
}

// ask makes one call when there is a connection. A call that was abandoned, or lost its connection, may have happened;
// an ErrUnavailable of its own means that it was not made.
func ask[T any](ctx context.Context, l *link, call func(*zk.Conn) (T, error)) (T, error) {
	var none T
	if err := l.await(ctx); err != nil {
		return none, err
	}
	type answer struct {
		value T
		err   error
	}
	done := make(chan answer, 1) // so that an abandoned call can end
	if !l.spawn(func(conn *zk.Conn) {
		v, err := call(conn)
		done <- answer{v, err}
	}) {
		return none, ErrClosed
	}
	select {
	case a := <-done:
		return a.value, a.err
	case <-ctx.Done():
		return none, errAbandoned
	}
}

// read repeats a call that changes nothing until it succeeds or ctx ends.
func read[T any](ctx context.Context, l *link, call func(*zk.Conn) (T, error)) (T, error) {
	for {
		v, err := ask(ctx, l, call)
		if !isLost(err) {
			return v, err
		}
		if backoff.Sleep(ctx, againAfter) != nil {
			var none T
			return none, l.unavailable(ctx)
		}
	}
}

// isLost says that a call's outcome is not known.
func isLost(err error) bool {
	for _, lost := range []error{
		errAbandoned, zk.ErrConnectionClosed, zk.ErrSessionExpired, zk.ErrNoServer, zk.ErrClosing, zk.ErrSessionMoved,
	} {
		if errors.Is(err, lost) {
			return true
		}
	}
	return false
}

// changedAt returns when the link was last connected or disconnected.
func (l *link) changedAt() time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.since
}

// session is the ZooKeeper session's id and how long it outlives silence.
func (l *link) session() (id int64, timeout time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.client.conn.SessionID(), l.granted
}

// close ends the link and returns when every goroutine is gone. It is called once.
func (l *link) close() {
	l.mu.Lock()
	l.closed = true
	l.wakeLocked()
	c := l.client
	l.mu.Unlock()
	l.end(c)
	l.calls.Wait()
}

// abandon is close, but ZooKeeper keeps the session until it expires.
func (l *link) abandon() {
	l.mu.Lock()
	c := l.client
	l.mu.Unlock()
	c.muted.Store(true)
	l.close()
}
