package text

import (
	"context"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
)

// expireEvery is the interval between two checks for publishes past their deadline.
const expireEvery = 100 * time.Millisecond

// expireAll answers, on all connections, the publishes whose deadline has passed. It returns when ctx ends.
func (s *Server) expireAll(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case now := <-backoff.NextTick(expireEvery):
			for _, c := range s.openConns() {
				c.box.Expire(steadyMS(now))
			}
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
