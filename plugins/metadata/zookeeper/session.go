package zookeeper

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/system/fairtimeout"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
)

// closeTimeout bounds how long the end of a session waits for its keys to be deleted; then others do it.
const closeTimeout = time.Second

// session is a ZooKeeper session with its own connection. The store has another connection, whose ZooKeeper session may
// end without an effect on this one.
type session struct {
	store *Store
	link  *link
	id    metadata.SessionID
	lost  chan struct{}
	end   chan struct{} // closed by Close
	once  sync.Once
	task  sync.WaitGroup

	renewing atomic.Int32  // calls of Renew in progress
	activity chan struct{} // one slot; such a call or the session has ended
}

var _ metadata.Session = (*session)(nil)

// Session begins a session on a connection of its own.
func (s *Store) Session(ctx context.Context) (metadata.Session, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	ctx, done := bound(ctx)
	defer done()
	if err := s.mirror.await(ctx, s.link); err != nil { // the layout is there
		return nil, err
	}
	l, err := newLink(s.opt, false)
	if err != nil {
		return nil, err
	}
	id, err := s.enter(ctx, l)
	if err != nil {
		s.discard(l)
		return nil, err
	}
	n := &session{store: s, link: l, id: id, lost: make(chan struct{}), end: make(chan struct{}), activity: make(chan struct{}, 1)}
	s.mu.Lock()
	closed := s.closed
	if !closed {
		n.task.Go(n.hold)
		if s.opt.RequireRenew {
			n.task.Go(n.awaitNeglect)
		}
		s.tasks.Go(n.task.Wait)
	}
	s.mu.Unlock()
	if closed {
		l.close()
		return nil, ErrClosed
	}
	return n, nil
}

// discard closes an unused link in the background, because closing takes time.
func (s *Store) discard(l *link) {
	s.mu.Lock()
	closed := s.closed
	if !closed {
		s.tasks.Go(l.close)
	}
	s.mu.Unlock()
	if closed {
		l.close()
	}
}

// enter makes the node that says that the session lives.
func (s *Store) enter(ctx context.Context, l *link) (metadata.SessionID, error) {
	for {
		if err := l.await(ctx); err != nil {
			return 0, err
		}
		raw, _ := l.session()
		id := metadata.SessionID(raw)
		_, err := ask(ctx, l, func(c *zk.Conn) (string, error) {
			return c.Create(s.layout.alive(id), nil, zk.FlagEphemeral, s.acl)
		})
		select {
		case <-l.expired:
			return 0, fmt.Errorf("%w: before it began", metadata.ErrSessionLost)
		default:
		}
		switch {
		case err == nil, errors.Is(err, zk.ErrNodeExists): // an attempt before this one, in the same session
			return id, nil
		case !isLost(err):
			return 0, s.clarify(err)
		case ctx.Err() != nil:
			return 0, l.unavailable(ctx)
		}
		_ = backoff.Sleep(ctx, againAfter) // the loop checks ctx
	}
}

// hold lives as long as the session, or as the store. If the store is closed first, the session is left to expire, so
// that a session of the next process can take over its keys.
func (n *session) hold() {
	defer n.noteActivity()
	select {
	case <-n.link.expired:
	case <-n.end:
		ctx, cancel := context.WithTimeout(n.store.life, closeTimeout)
		// If it fails, the first store that sees the end of the session deletes the keys.
		_ = n.store.drop(ctx, n.store.mirror.owned(), func(id metadata.SessionID) bool { return id == n.id })
		cancel()
	case <-n.store.life.Done():
		if !n.isClosed() {
			close(n.lost)
			n.link.abandon()
			return
		}
	}
	close(n.lost)
	n.link.close()
}

// awaitNeglect ends the session when the parent process has not called Renew for its timeout. A broker that only lacks
// processor time keeps the session: the others would get its work, and are likely to be as busy.
func (n *session) awaitNeglect() {
	_, timeout := n.link.session()
	for !fairtimeout.Wait(n.activity, os.Getppid, timeout) || n.renewing.Load() > 0 || len(n.activity) > 0 {
		select {
		case <-n.lost:
			return
		default:
		}
	}
	n.once.Do(func() { close(n.end) })
	n.store.log.Warn("session is ended, because the broker has not renewed it", "timeout", timeout.String())
}

func (n *session) noteActivity() {
	select {
	case n.activity <- struct{}{}:
	default:
	}
}

func (n *session) isClosed() bool {
	select {
	case <-n.end:
		return true
	default:
		return false
	}
}

// ID is the ZooKeeper session's id.
func (n *session) ID() metadata.SessionID { return n.id }

// Lost is closed when ZooKeeper says that the session expired, by Close, and by the store's end.
func (n *session) Lost() <-chan struct{} { return n.lost }

// Renew commits a check on the session's connection, which needs a majority of the servers. A server that was cut off
// still answers pings, and a leader that was cut off still answers a sync. The session outlives the check by its timeout,
// and Renew promises a part of that.
func (n *session) Renew(ctx context.Context) (time.Time, error) {
	if err := ctx.Err(); err != nil {
		return time.Time{}, err
	}
	ctx, done := bound(ctx)
	defer done()
	n.renewing.Add(1)
	defer n.renewing.Add(-1)
	defer n.noteActivity()
	if n.isClosed() {
		return time.Time{}, fmt.Errorf("%w: %016x", metadata.ErrSessionLost, uint64(n.id))
	}
	for {
		asked := time.Now()
		_, err := ask(ctx, n.link, func(c *zk.Conn) ([]zk.MultiResponse, error) {
			return c.Multi(&zk.CheckVersionRequest{Path: n.store.layout.live(), Version: -1})
		})
		select {
		case <-n.lost:
			return time.Time{}, fmt.Errorf("%w: %016x", metadata.ErrSessionLost, uint64(n.id))
		case <-n.link.expired:
			return time.Time{}, fmt.Errorf("%w: %016x", metadata.ErrSessionLost, uint64(n.id))
		default:
		}
		switch {
		case err == nil:
			_, timeout := n.link.session()
			return asked.Add(timeout * 6 / 10), nil
		case !isLost(err):
			return time.Time{}, n.store.clarify(err)
		case backoff.Sleep(ctx, againAfter) != nil:
			return time.Time{}, n.link.unavailable(ctx)
		}
	}
}

// Close ends the session and returns when its connection is closed.
func (n *session) Close() error {
	n.once.Do(func() { close(n.end) })
	n.task.Wait()
	return nil
}
