package etcd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/connectivity"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
)

const (
	// probeEvery is the longest pause between two probes, and the longest wait for one. Short sessions lower it.
	probeEvery = time.Second
	// searchTime limits one attempt to find a server. It includes an election of etcd.
	searchTime = 5 * time.Second
	// searchPause is the pause after no server was found, and retryPause that before a call is repeated.
	searchPause = 200 * time.Millisecond
	retryPause  = 25 * time.Millisecond
	// deniedPause is added after a refusal, because each login costs etcd much processor time.
	deniedPause = 2 * time.Second
)

var errNoAnswer = errors.New("no server with a leader has answered")

// link keeps a connection to one server that works. etcd's client would spread the calls over all servers, so that
// one that hangs would delay a share of them for as long as its connection stays open.
type link struct {
	opt   Options
	doubt chan struct{} // one slot; a call has failed

	mu      sync.Mutex
	current *member       // nil while a server is searched
	last    *member       // the newest value of current that was not nil; it may be closed
	err     error         // why the last search has failed, or nil
	changed chan struct{} // closed and replaced with each change
}

func newLink(opt Options) *link {
	return &link{opt: opt, doubt: make(chan struct{}, 1), changed: make(chan struct{})}
}

func (l *link) set(m *member, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.current, l.err = m, err
	l.last = cmp.Or(m, l.last)
	close(l.changed)
	l.changed = make(chan struct{})
}

// doubted returns the last connection while a server is searched, and otherwise nil.
func (l *link) doubted() *member {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.current != nil {
		return nil
	}
	return l.last
}

// keep replaces the connection whenever it fails, until ctx ends.
func (l *link) keep(ctx context.Context) {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	defer l.set(nil, ErrClosed)
	var m *member
	for away := false; ctx.Err() == nil; {
		next, err := l.search(ctx, &tasks, m)
		if l.set(next, err); m != nil && m != next {
			tasks.Go(m.close)
		}
		switch {
		case ctx.Err() != nil:
		case err != nil && !away:
			l.opt.Logger.Warn("etcd is unavailable", "err", err)
		case err == nil && next != m:
			l.opt.Logger.Info("connected to etcd", "server", next.address)
		}
		if errors.Is(err, ErrDenied) {
			sleep(ctx, deniedPause)
		}
		if m, away = next, err != nil; away {
			sleep(ctx, searchPause)
			continue
		}
		l.awaitFailure(ctx, m)
		l.set(nil, nil) // new commits wait, so that their outcome stays known
	}
	if m != nil {
		m.close()
	}
}

// awaitFailure returns when a probe has failed or is late.
func (l *link) awaitFailure(ctx context.Context, m *member) {
	every := min(probeEvery, l.opt.Session/6)
	for err := error(nil); err == nil; {
		select {
		case <-time.After(untilTick(every)): // the probes of all brokers then share a round of etcd's leader
		case <-l.doubt:
		case <-ctx.Done():
		}
		short, cancel := context.WithTimeout(ctx, every)
		err = m.probe(short)
		cancel()
	}
}

// search returns the connection that answers first: the old one, which may be nil, or a new one to any server. A
// server that is only slow keeps its connection for a while, so that the commits in flight get their answers. That
// connection may also be dead, so the server then gets a new one too.
func (l *link) search(ctx context.Context, tasks *sync.WaitGroup, old *member) (*member, error) {
	ctx, cancel := context.WithTimeout(ctx, searchTime)
	defer cancel()
	servers := l.opt.servers()
	found, failed := make(chan *member), make(chan error, len(servers)+1)
	offer := func(m *member, err error) {
		if err == nil {
			select {
			case found <- m:
				return
			case <-ctx.Done():
				if err = ctx.Err(); m != old {
					m.close()
				}
			}
		}
		failed <- err
	}
	attempts, oldFailed := len(servers), make(chan struct{})
	if old != nil {
		attempts++
		tasks.Go(func() {
			err := old.awaitLeader(ctx)
			if err != nil {
				close(oldFailed)
			}
			offer(old, err)
		})
	}
	for _, address := range servers {
		tasks.Go(func() {
			if old != nil && old.address == address {
				select {
				case <-oldFailed:
				case <-time.After(min(probeEvery, l.opt.Session/6)):
				case <-ctx.Done():
				}
			}
			offer(l.opt.dial(ctx, address))
		})
	}
	last := l.unavailable(errNoAnswer)
	for range attempts {
		select {
		case m := <-found:
			return m, nil
		case err := <-failed:
			if !errors.Is(last, ErrDenied) {
				last = l.explainSearch(err)
			}
		}
	}
	return nil, last
}

func (l *link) explainSearch(err error) error {
	if is(err, rpctypes.ErrAuthFailed, rpctypes.ErrPermissionDenied) || is(err, rpctypes.ErrUserEmpty) && l.opt.User == "" {
		return l.denied(err)
	}
	return l.unavailable(err)
}

func (l *link) denied(err error) error {
	return fmt.Errorf("%w: %s; set etcd.user and etcd.password to a user that may read and write the keys with the prefix %s/",
		ErrDenied, rpctypes.ErrorDesc(err), l.opt.Prefix)
}

// unavailable does not wrap its cause, which may be the end of a context of this package.
func (l *link) unavailable(cause error) error {
	return fmt.Errorf("%w: %s", metadata.ErrUnavailable, l.opt.explain(cause, l.opt.Servers...))
}

// await waits for a connection until ctx ends.
func (l *link) await(ctx context.Context) (*member, error) {
	for {
		l.mu.Lock()
		m, err, changed := l.current, l.err, l.changed
		l.mu.Unlock()
		if m != nil || errors.Is(err, ErrDenied) || errors.Is(err, ErrClosed) {
			return m, err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			if err == nil {
				err = l.unavailable(errNoAnswer)
			}
			return nil, err
		}
	}
}

// final marks an error after which a call is not repeated.
type final struct{ error }

// bound sets a call's deadline slightly before its caller's, so that the caller gets an error with a reason.
func bound(ctx context.Context) (context.Context, context.CancelFunc) {
	left := callTimeout
	if end, ok := ctx.Deadline(); ok {
		left = min(left, time.Until(end)*9/10)
	}
	return context.WithTimeout(ctx, left)
}

// do repeats a call until it succeeds, its error is final, or the time has passed. It returns errors of the contract.
func (l *link) do(ctx context.Context, call func(context.Context, *member) error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	ctx, cancel := bound(ctx)
	defer cancel()
	for {
		m, err := l.await(ctx)
		if err != nil {
			return err
		}
		if err = errors.New("the connection is broken"); m.conn.GetState() == connectivity.Ready {
			err = m.callInTerm(ctx, call)
		}
		if f, ok := errors.AsType[final](err); ok {
			return f.error
		}
		if refusal := l.refusal(err); err == nil || refusal != nil {
			return refusal
		}
		select {
		case l.doubt <- struct{}{}:
		default:
		}
		if !sleep(ctx, retryPause) {
			return l.unavailable(err)
		}
	}
}

// refusal translates an error that no other attempt would cure. For all others it returns nil.
func (l *link) refusal(err error) error {
	switch {
	case is(err, rpctypes.ErrCompacted, rpctypes.ErrFutureRev):
		return fmt.Errorf("%w: %s", metadata.ErrCompacted, rpctypes.ErrorDesc(err))
	case is(err, rpctypes.ErrLeaseNotFound):
		return metadata.ErrSessionLost
	case is(err, rpctypes.ErrTooManyOps, rpctypes.ErrRequestTooLarge):
		return fmt.Errorf("%w: %s; give etcd at least the default of --max-request-bytes, and set etcd.max_txn_ops to its --max-txn-ops",
			metadata.ErrTooLarge, rpctypes.ErrorDesc(err))
	case is(err, rpctypes.ErrPermissionDenied):
		return l.denied(err)
	case is(err, rpctypes.ErrNoSpace):
		return l.unavailable(errFull)
	case is(err, rpctypes.ErrCorrupt):
		return l.unavailable(errCorrupt)
	}
	return nil
}
