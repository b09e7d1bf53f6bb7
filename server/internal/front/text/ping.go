package text

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/natslib"
)

// keepalive tracks whether the client is still there.
type keepalive struct {
	active     atomic.Bool  // input has arrived since the last tick of PingInterval
	lastInput  atomic.Int64 // time of the last command, as a result of steadyMS
	excused    atomic.Int64 // time at which a quota has last slowed the client down, in the same unit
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

// handlePing answers a PING. For NATS libraries the answer comes after the UNSUBs that arrived directly behind it:
// nats.py drains with a PING in front of its UNSUB, and expects no messages after the PONG.
func (c *conn) handlePing() {
	c.keepalive.pongDue = false
	if !c.box.WaitUnanswered(c.stop) {
		return
	}
	infoDue := c.opt.InfoDue
	c.opt.InfoDue = false
	c.box.Answer(func(dst []byte) []byte {
		dst = append(dst, "PONG\r\n"...)
		if infoDue {
			dst = c.appendInfoOf(dst, connected)
			c.keepalive.informed.Store(true)
		}
		return dst
	})
}
