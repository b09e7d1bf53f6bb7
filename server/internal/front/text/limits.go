package text

import (
	"context"
	"time"
)

// expireEvery is the interval between two checks for publishes past their deadline.
const expireEvery = 100 * time.Millisecond

// expireAll answers, on all connections, the publishes whose deadline has passed. It returns when ctx ends.
func (s *Server) expireAll(ctx context.Context) {
	tick := time.NewTicker(expireEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case now := <-tick.C:
			for _, c := range s.openConns() {
				c.box.Expire(now.UnixMilli())
			}
		}
	}
}

// shed closes connections while the pending data of all connections exceeds the budget. It begins with the connection
// that has the most. Clients get no error message, because they are not reading. shed returns when ctx ends.
//
// An equal share for each connection was rejected: a few fast subscribers of live subjects would reach it long before
// memory is short.
func (s *Server) shed(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.opt.Budget.Over():
		}
		for s.opt.Budget.Exceeded() {
			var most *conn
			bytes := 0
			for _, c := range s.openConns() {
				if n := c.box.Counted(); n > bytes {
					most, bytes = c, n
				}
			}
			if most == nil { // the counted data was sent in the meantime
				break
			}
			most.log.Warn("client disconnected, because limits.pending_total is reached and it has the most bytes queued", "pending", bytes)
			most.abort()
		}
	}
}
