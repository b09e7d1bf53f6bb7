package remote

import (
	"context"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
	"github.com/trunkline-mq/trunkline/server/internal/peer"
)

// follow begins or ends the reports about a partition. The other broker follows its high watermark, because it has
// readers that wait for records.
func (c *client) follow(h head, on bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	stop := c.followed[h.key]
	switch {
	case on && stop == nil:
		var ctx context.Context
		ctx, c.followed[h.key] = context.WithCancel(c.ctx)
		c.server.tasks.Go(func() { c.report(ctx, h) })
	case !on && stop != nil:
		stop()
		delete(c.followed, h.key)
	}
}

// report sends the state of a partition now, and whenever its high watermark moves or it is trimmed, until ctx ends.
func (c *client) report(ctx context.Context, h head) {
	p := c.await(ctx, h.key)
	if p == nil {
		return
	}
	wake := make(chan struct{}, 1)
	p.Watch(wake)
	defer p.Unwatch(wake)
	me := head{key: keyOf(p.Name)}
	for {
		s := c.stateOf(p, &h)
		h.known, h.run = s.truncations, s.run
		removed := p.RemovedSince(h.removed)
		if len(removed) > 0 {
			h.removed = removal.PositionAt(removed)
		} else if s.hidden != "" {
			h.removed = removal.PositionAt([]byte(s.hidden[:removal.PositionBytes]))
		}
		c.peer.Post(peer.KindMoved, me.append(nil), s.append(nil), removed)
		select {
		case <-wake:
		case <-ctx.Done():
			return
		}
	}
}

// findPauses precede the next lookup of a partition. The lookup itself waits for one that is being opened.
var findPauses = backoff.Backoff{Min: 10 * time.Millisecond, Max: 500 * time.Millisecond}

// await returns a partition as soon as this broker serves it, or nil when ctx ends. The other broker asks only once.
func (c *client) await(ctx context.Context, k key) *commitlog.Partition {
	for failures := 1; ; failures++ {
		p, fault := c.server.readable(ctx, k)
		if fault == nil {
			return p
		}
		if findPauses.Wait(ctx, failures) != nil {
			return nil
		}
	}
}
