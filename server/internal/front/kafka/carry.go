package kafka

import (
	"github.com/trunkline-mq/trunkline/server/internal/carry"
)

// isIdle reports whether all earlier requests are answered, and no further one has arrived. TLS hides further input.
func (c *conn) isIdle() bool {
	return c.in.isDrained && c.in.from.Buffered() == 0 && !c.nc.IsTLS() && c.unanswered.Load() == 0
}

// carriedBy returns the partition that the reader writes itself for a request, or nil.
func carriedBy(k *call) carry.Work {
	if k.produced == nil || len(k.produced.outcomes) != 1 || !k.produced.outcomes[0].isCarried {
		return nil
	}
	return k.produced.outcomes[0].target.Partition()
}

// finishCarried answers the request whose batch the reader has written, or leaves it to the writer if it has no outcome yet.
func (c *conn) finishCarried() error {
	k := c.in.carried
	c.in.carried = nil
	if k.produced.open.Load() > 0 {
		return c.passOn(k)
	}
	c.finish(k)
	return nil
}
