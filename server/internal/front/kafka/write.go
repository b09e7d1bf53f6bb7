package kafka

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/internal/budget"
	"github.com/trunkline-mq/trunkline/server/internal/front/kafka/wire"
	"github.com/trunkline-mq/trunkline/server/internal/front/socket"
)

const (
	// requestTime limits a request that does not wait for other clients.
	requestTime = 30 * time.Second
	// bufferKeep is the largest buffer that a connection keeps, and the size from which answers are sent.
	bufferKeep = 64 << 10
)

// output is the state of a connection's writer. The reader may use it while conn.unanswered is 0.
type output struct {
	to  socket.Sender
	buf []byte // answers that share one write
}

// write answers all requests. It also takes those of a failed connection, because they hold resources.
func (c *conn) write() {
	for k := range c.answers {
		c.finish(k)
		c.unanswered.Add(-1)
	}
	c.flush()
}

// finish answers a request and frees its memory.
func (c *conn) finish(k *call) {
	if c.ctx.Err() == nil {
		c.answer(k)
	}
	if k.done != nil {
		close(k.done)
	}
	k.frame.leave(c.srv.opt.Budget)
	if len(c.answers) == 0 || len(c.out.buf) >= bufferKeep {
		c.flush()
	}
	c.memory.add(-k.bytes)
}

func (c *conn) answer(k *call) {
	if k.produced != nil {
		c.respond(k, c.awaitProduced(k.produced))
		return
	}
	c.flush()
	ctx, cancel := context.WithTimeout(c.ctx, requestTime)
	defer cancel()
	switch r := k.Body.(type) {
	case *kmsg.FetchRequest:
		c.fetch(k, r)
	case nil:
		if k.raw {
			c.authenticateRaw(ctx, k.frame.bytes)
		} else {
			k.Version = 0 // a client that is too new learns the versions in the oldest form
			c.respond(k, versionsResponse(kerr.UnsupportedVersion.Code))
		}
	default:
		c.respond(k, handlers[k.Key](c, ctx, r))
	}
}

// respond queues a response, unless it is nil.
func (c *conn) respond(k *call, r kmsg.Response) {
	if r != nil {
		r.SetVersion(k.Version)
		from := len(c.out.buf)
		c.out.buf = r.AppendTo(wire.AppendHeader(c.out.buf, &k.Request))
		wire.SetSize(c.out.buf[from:], 0)
	}
}

// flush sends the queued bytes. A failure ends the connection.
func (c *conn) flush() {
	out := c.out.buf
	c.out.buf = out[:0]
	if len(out) > budget.Step {
		c.memory.add(len(out))
		defer c.memory.add(-len(out))
	}
	if cap(out) > 2*bufferKeep {
		c.out.buf = nil
	}
	if c.ctx.Err() != nil { // the socket may still be open, and an answer incomplete
		return
	}
	n, err := c.out.to.Send(out)
	c.seen.add(&c.seen.bytesOut, int64(n))
	if err != nil {
		c.abort()
	}
}
