package text

import (
	"bytes"

	"github.com/trunkline-mq/trunkline/internal/admin/command"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/front/jsapi"
)

// In a cluster, a get waits until the leader has confirmed that it still leads. Gets run beside the reader, like those that
// another broker passes on, so that one confirmation serves many of them.

// getsMax limits the gets that one connection runs at a time. The reader waits for room.
const getsMax = 64

// mayGetAside reports whether a request is a get that waits for other brokers, and that is answered only on its reply subject.
func (c *conn) mayGetAside(cmd *line.Command, subject []byte) bool {
	return c.srv.opt.Peers != nil && c.mayRunAside(cmd) && jsapi.IsGet(subject)
}

// startGet begins a request for which mayGetAside is true.
func (c *conn) startGet(cmd *line.Command, subject []byte) {
	if c.live.gets == nil {
		c.live.gets = make(chan struct{}, getsMax)
	}
	select {
	case c.live.gets <- struct{}{}:
	case <-c.stop:
		return
	}
	r := c.copyRequest(cmd, subject)
	c.task(func() {
		defer func() { <-c.live.gets }()
		c.srv.opt.JetStream.Handle(c.ctx, r)
	})
}

// mayRunAside reports whether a request can be copied, and its client learns the outcome only on the reply subject.
func (c *conn) mayRunAside(cmd *line.Command) bool {
	return c.opt.Library && !c.opt.Verbose && len(command.ReplyTo(cmd)) > 0 && len(cmd.Payload) <= asideBytesMax
}

// asideBytesMax limits the copy of a request, which the memory budget does not count. The reader handles a larger one.
const asideBytesMax = 16 << 10

// copyRequest returns a request that stays valid after the reader has continued.
func (c *conn) copyRequest(cmd *line.Command, subject []byte) *jsapi.Request {
	return &jsapi.Request{Client: c.client, Subject: string(subject), Reply: bytes.Clone(command.ReplyTo(cmd)), Payload: bytes.Clone(cmd.Payload), From: c.box}
}
