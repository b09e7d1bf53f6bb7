package text

import (
	"context"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/system/wake"
)

// expireEvery is the interval between two checks for publishes past their deadline.
const expireEvery = 100 * time.Millisecond

// expiring lists the connections that may have publishes without an outcome, so that idle connections cost nothing.
type expiring struct {
	added wake.Signal

	mu    sync.Mutex // a leaf lock
	conns []*conn
}

func (e *expiring) add(c *conn) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.conns = append(e.conns, c)
	if len(e.conns) == 1 {
		wake.Raise(e.added)
	}
}

// takeAll empties the list.
func (e *expiring) takeAll() []*conn {
	e.mu.Lock()
	defer e.mu.Unlock()
	all := e.conns
	e.conns = nil
	return all
}

// expireAll answers, on all connections, the publishes whose deadline has passed. It returns when ctx ends.
func (s *Server) expireAll(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.expiring.added:
		}
		if !backoff.AwaitTick(ctx, expireEvery) {
			return
		}
		now := steadyMS(time.Now())
		for _, c := range s.expiring.takeAll() {
			c.box.Expire(now)
		}
	}
}

// Counted implements registry.Conn.
func (c *conn) Counted() int { return c.box.Counted() }

// Shed implements registry.Conn.
func (c *conn) Shed(bytes int) {
	c.log.Warn("client disconnected, because limits.pending_total is reached and it has the most bytes queued", "pending", bytes)
	c.abort()
}
