package text

import (
	"github.com/trunkline-mq/trunkline/server/internal/carry"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/outbox"
	"github.com/trunkline-mq/trunkline/server/internal/transport"
)

// reserve queues the answer to a publish. If the publish is the connection's only request and its partition is idle, the
// reader writes it itself at the end of the input.
func (c *conn) reserve(at outbox.Request) *outbox.Answer {
	at.IsCarried = c.isAtEndOfInput() && c.box.IsAnswered() && at.Partition.TakesCarrier()
	if at.IsCarried {
		c.pub.carried = at.Partition
	}
	return c.box.Reserve(at)
}

// isAtEndOfInput reports whether no further command has arrived. TLS and WebSockets hide that.
func (c *conn) isAtEndOfInput() bool {
	return c.pub.isDrained && c.parser.Buffered() == 0 && !transport.IsFramed(c.nc)
}

// takeCarried returns the partition that the reader has to write, or nil.
func (c *conn) takeCarried() carry.Work {
	p := c.pub.carried
	if p == nil {
		return nil
	}
	c.pub.carried = nil
	return p
}

// dropCarried leaves that partition to its writer, because the reader may have to wait, or ends.
func (c *conn) dropCarried() {
	if p := c.pub.carried; p != nil {
		c.pub.carried = nil
		p.WakeWriter()
	}
}

// readAndCarry continues after read has returned work.
func (c *conn) readAndCarry(first carry.Work) (reason error) {
	returned := false
	carry.Run(first, func() (work carry.Work) {
		returned = c.guard(func() { work, reason = c.read() })
		return work
	})
	checkAside(returned)
	return reason
}
