package link

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
)

// Broker identifies a broker of a cluster, with its address from METADATA. The zero value is no broker.
type Broker struct {
	Cluster string // id of the cluster
	ID      int32  // or AnyBroker
	Address string // HOST:PORT
}

// AnyBroker stands for any broker of a cluster.
const AnyBroker = -1

// leaderConnectTime limits one attempt to connect to a leader. See also LeaderWait.
const leaderConnectTime = 2 * time.Second

// DialBroker tries once to connect to a certain broker. failures counts the attempts in a row that have failed.
func (o *Options) DialBroker(ctx context.Context, purpose string, b Broker, failures int) (Opened, error) {
	ctx, cancel := context.WithTimeout(ctx, leaderConnectTime)
	defer cancel()
	connect := o.dial
	if isSearchDue(failures) || o.isSearchUrgent() {
		connect = o.reach
	}
	d := connect(ctx, b)
	if err := d.err; err != nil {
		level := slog.LevelDebug
		if isRefusal(err) || errors.Is(err, fault.ErrNotAllowed) {
			level = slog.LevelWarn
		}
		o.Log.Log(ctx, level, "cannot connect to a leader; other brokers forward the requests",
			"component", purpose, "server", b.Address, "broker", b.ID, "err", err)
		return Opened{}, err
	}
	o.Log.Info("connected", "component", purpose, "server", d.Address, "broker", b.ID)
	o.Connected(purpose, d.Address, 1)
	return d.Opened, nil
}

// Leaders keeps one link to each broker that leads partitions. It is safe for concurrent use.
type Leaders struct {
	opt     *Options
	purpose string
	handler Handler // serves all links, also at the same time
	stop    chan struct{}
	wg      sync.WaitGroup

	mu     sync.Mutex
	all    map[Broker]*Leader // guarded by mu; nil after Close
	closed sync.Once
}

// NewLeaders returns an empty set whose links have the same options, purpose and handler as a session.
func NewLeaders(s *Session) *Leaders {
	return &Leaders{opt: s.opt, purpose: s.purpose, handler: s.handler, stop: make(chan struct{}), all: make(map[Broker]*Leader)}
}

// Find returns the leader b. It returns nil for the zero Broker and after Close.
func (s *Leaders) Find(b Broker) *Leader {
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.all[b]
	if l == nil && s.all != nil && b != (Broker{}) {
		l = &Leader{set: s, broker: b, removed: make(chan struct{})}
		s.all[b] = l
	}
	return l
}

// Retain removes all leaders that are not in a list of brokers. Their links end after the answers to all requests.
func (s *Leaders) Retain(brokers []Broker) {
	named := make(map[Broker]bool, len(brokers))
	for _, b := range brokers {
		named[b] = true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for b, l := range s.all {
		if !named[b] {
			delete(s.all, b)
			close(l.removed)
		}
	}
}

// Close ends all links and waits for their goroutines. It is safe to call twice.
func (s *Leaders) Close() {
	s.closed.Do(func() { close(s.stop) })
	s.mu.Lock()
	s.all = nil
	s.mu.Unlock()
	s.wg.Wait()
}

// Leader is a broker that leads partitions, and the link to it. The link is opened when it is needed, and closed when
// it is idle.
type Leader struct {
	set     *Leaders
	broker  Broker
	removed chan struct{}        // closed by Retain
	link    atomic.Pointer[Link] // the newest link; nil before the first
	used    atomic.Bool          // the link was used since the last check for idleness

	mu       sync.Mutex
	attempt  chan struct{} // guarded by mu; closed when the attempt to connect ends; nil if none is in progress
	end      chan struct{} // guarded by mu; closed when the link and its goroutines have ended; nil if there is none
	failures int           // guarded by mu; failures in a row
	retryAt  time.Time     // guarded by mu; time of the next attempt after a failure
	ended    error         // guarded by mu; the error that ended the link, if retries are turned off
}

// Living returns the link, or nil if the broker is not connected. In that case it begins to connect, unless an attempt
// has failed shortly before. It does not block.
func (l *Leader) Living() *Link {
	if k := l.current(); k != nil {
		return k
	}
	k, _, _ := l.connect(false)
	return k
}

// Get works like Living but waits up to LeaderWait for the attempt to connect, unless the previous one has failed. If
// retries are turned off, it returns the error that has ended the link.
func (l *Leader) Get(ctx context.Context) (*Link, error) {
	var patience <-chan time.Time // starts with the first wait, because most calls find a link
	awaitsAttempt := true
	for {
		k, pending, err := l.connect(awaitsAttempt)
		if err != nil {
			return nil, l.set.opt.Errors.Link(false, err)
		}
		if pending == nil {
			return k, nil
		}
		if patience == nil {
			patience = time.After(l.set.opt.LeaderWait())
		}
		select {
		case <-pending:
		case <-patience:
			awaitsAttempt = false
		case <-ctx.Done():
			return nil, l.set.opt.Errors.Link(false, context.Cause(ctx))
		}
	}
}

// current returns the link unless it has ended.
func (l *Leader) current() *Link {
	k := l.link.Load()
	if k == nil || k.HasEnded() {
		return nil
	}
	if !l.used.Load() {
		l.used.Store(true)
	}
	return k
}

// connect returns the link. If there is none, it starts an attempt to connect, if that is due. The caller may wait for
// pending and then call connect again. If pending is nil, that is not worthwhile. Without awaitsAttempt, pending is only
// the end of an old link, whose error the caller must not miss.
func (l *Leader) connect(awaitsAttempt bool) (k *Link, pending <-chan struct{}, _ error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if k := l.current(); k != nil || l.ended != nil {
		return k, nil, l.ended
	}
	if l.end != nil {
		return nil, l.end, nil // the old link must end completely
	}
	if l.attempt == nil && !time.Now().Before(l.retryAt) {
		l.startLocked()
	}
	if l.attempt == nil || l.failures > 0 || !awaitsAttempt {
		return nil, nil, nil
	}
	return nil, l.attempt, nil
}

// startLocked starts an attempt to connect, unless the leader was removed or the set is closed.
func (l *Leader) startLocked() {
	s := l.set
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.all[l.broker] == l {
		l.attempt = make(chan struct{})
		failures := l.failures
		s.wg.Go(func() { l.run(failures) })
	}
}

// run opens a link and waits for its end.
func (l *Leader) run(failures int) {
	s := l.set
	ctx, cancel := Until(context.Background(), s.stop)
	opened, err := s.opt.DialBroker(ctx, s.purpose, l.broker, failures)
	cancel()
	var k *Link
	if err == nil {
		k = New(opened.Conn, opened.Parser, s.handler, s.opt)
		l.used.Store(true)
		l.link.Store(k)
	}
	l.mu.Lock()
	close(l.attempt)
	if l.attempt = nil; k != nil {
		l.end = make(chan struct{})
	} else {
		l.failLocked()
	}
	l.mu.Unlock()
	if k == nil {
		return
	}
	start := time.Now()
	err = l.keep(k, opened.Address)
	l.mu.Lock()
	defer l.mu.Unlock()
	close(l.end)
	if l.end = nil; time.Since(start) > s.opt.Backoff.Max || err == nil {
		l.failures = 0
	}
	if err != nil {
		if l.failLocked(); s.opt.Once {
			l.ended = err
		}
	}
}

func (l *Leader) failLocked() {
	l.failures++
	l.retryAt = time.Now().Add(l.set.opt.Backoff.Pause(l.failures))
}

var errIdle = errors.New("the connection was idle")

// removedSilenceMax is how long a broker that has left the cluster may be silent while requests wait for it. Its machine
// is probably dead, and without this limit the requests would reach the new leader only after two unanswered PINGs.
const removedSilenceMax = 3 * time.Second

var errSilent = errors.New("the broker has left the cluster and does not answer")

// keep waits until a link and its goroutines have ended. It ends the link if that is idle or the broker was removed. It
// returns the error that has ended the link, or nil if this side has closed it.
func (l *Leader) keep(k *Link, address string) error {
	s := l.set
	check := time.NewTicker(2 * s.opt.PingInterval)
	defer check.Stop()
	removed := l.removed
	var silence <-chan time.Time
	var reads int64 // of the link when silence was set
	for {
		select {
		case <-k.dying:
			k.Wait()
			err := k.reason()
			if errors.Is(err, errIdle) || errors.Is(err, fault.ErrClosed) {
				return nil
			}
			s.opt.ReportEnd(s.purpose, address, err)
			return err
		case <-s.stop:
			k.Close()
		case <-removed:
			removed = nil
			k.endIdle()
			check.Reset(s.opt.Backoff.Max)
			silence, reads = time.After(removedSilenceMax), k.reads.Load()
		case <-silence:
			if k.endIdle(); k.reads.Load() == reads && !s.opt.Once {
				k.Fail(errSilent)
			}
			silence, reads = time.After(removedSilenceMax), k.reads.Load()
		case <-check.C:
			if removed == nil || !l.used.Swap(false) && !s.opt.Once { // without retries, no link is replaced
				k.endIdle()
			}
		}
	}
}

// endIdle ends the link if it has no request without an answer. PINGs do not count, because they are due at the same
// moments as the checks.
func (l *Link) endIdle() {
	l.out.Lock()
	defer l.out.Unlock()
	if l.out.pending.count == l.out.pings {
		l.failLocked(errIdle)
	}
}
