package conn

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/natslib"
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

// keepalive tracks whether the client is still there.
type keepalive struct {
	active     atomic.Bool  // input has arrived since the last tick of PingInterval
	lastInput  atomic.Int64 // time of the last command, in milliseconds since 1970
	unanswered atomic.Int32 // PINGs sent since the last input
	kind       atomic.Int32 // kind of client, as CONNECT names it; read by other goroutines too
	informed   atomic.Bool  // the client has INFO in answer to CONNECT, and follows later ones

	pongDue bool // the client's PING is not answered yet; only the reader uses it

	pings, pongs atomic.Int64 // numbers of PINGs sent and answered, since the start
}

// sendPing sends PING. It calls queued, while the outbox is locked, with the number of this PING. The client has
// answered it once pongs is at least that number.
func (c *conn) sendPing(queued func(number int64)) {
	c.box.Send(func(dst []byte) []byte {
		number := c.keepalive.pings.Add(1)
		if queued != nil {
			queued(number)
		}
		return append(dst, "PING\r\n"...)
	})
}

// handlePong counts a PONG. It ignores one without a PING: people type them.
func (k *keepalive) handlePong() {
	if n := k.pongs.Load(); n < k.pings.Load() {
		k.pongs.Store(n + 1)
	}
}

// The kinds of a client.
const (
	kindUnknown int32 = iota // no CONNECT yet: probably a person, so it gets no PING
	kindOurs
	kindNATS
)

// pingsMax is the number of PINGs that a client may leave unanswered.
const pingsMax = 2

// pingIdle sends PING to idle clients until ctx ends.
func (s *Server) pingIdle(ctx context.Context) {
	if s.opt.PingInterval <= 0 {
		return
	}
	tick := time.NewTicker(s.opt.PingInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			for _, c := range s.openConns() {
				c.pingIfIdle()
			}
		}
	}
}

// pingIfIdle sends PING to a client that was idle. After pingsMax PINGs without any input it closes the connection.
func (c *conn) pingIfIdle() {
	kind := c.keepalive.kind.Load()
	switch {
	case kind == kindUnknown:
		return
	case c.keepalive.active.Swap(false):
		c.keepalive.unanswered.Store(0)
		return
	case c.keepalive.unanswered.Add(1) <= pingsMax:
		c.sendPing(nil)
		return
	}
	c.log.Info("connection closed, because the client did not answer PING", "unanswered", pingsMax)
	c.box.SendLast(func(dst []byte) []byte {
		if kind == kindNATS {
			return line.AppendNATSErr(dst, natslib.StaleConnection)
		}
		return line.AppendAsyncErr(dst, errcode.New(errcode.Timeout, "the client did not answer PING", "answer PING with PONG"), "")
	})
	c.stopReading()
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
		case <-s.budget.Over():
		}
		for s.budget.Exceeded() {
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
