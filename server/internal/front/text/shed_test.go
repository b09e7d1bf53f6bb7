package text

import (
	"context"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/budget"
)

func TestShedAbortsTheConnectionWithMostPendingBytes(t *testing.T) {
	small, _ := listener(t, 4<<20)
	s := small.srv
	large := newConn(s, small.nc)
	_, _ = s.add(small), s.add(large)
	s.opt.Budget.SetMax(4 << 20)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	go s.opt.Registry.Shed(ctx, s.opt.Budget)
	fill := func(c *conn, bytes int) {
		c.box.Send(func(dst []byte) []byte { return append(dst, make([]byte, bytes)...) })
	}
	fill(small, 1<<20)
	large.box.SetInput(2 << 20) // an incomplete command
	if s.opt.Budget.Exceeded() || large.ctx.Err() != nil {
		t.Fatal("3 of 4 MiB are too much")
	}
	fill(large, 1<<20+budget.Step)
	select {
	case <-large.stop:
	case <-time.After(patience):
		t.Fatal("no connection is aborted")
	}
	if s.opt.Budget.Exceeded() || small.ctx.Err() != nil || small.box.Counted() != 1<<20 || large.box.Counted() != 0 {
		t.Errorf("%d and %d bytes are counted, the smaller one is gone: %v", small.box.Counted(), large.box.Counted(), small.ctx.Err())
	}
}
