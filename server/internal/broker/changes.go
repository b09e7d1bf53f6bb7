package broker

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/iolock"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// changes runs changes of topics one at a time until it is closed.
//
// Changes are rare and take milliseconds. One lock per topic was rejected, because reconcile would have to take all of
// them. Lookups never wait for a change.
type changes struct {
	token chan struct{}                           // holds one element while a change is running
	end   atomic.Pointer[context.CancelCauseFunc] // cancels the newest change
	over  chan struct{}                           // closed by close
	once  iolock.Once                             // for close

	// reconcileDue holds a token after a change with an unknown outcome or a restart of a plugin, until topics were
	// compared with the metadata store.
	reconcileDue chan struct{}
	incomplete   atomic.Bool // some changes are not applied yet; reconcileLoop retries
}

// EndChanges waits for the running change and cancels it if it takes long. No other change starts afterwards. Close
// calls it too.
func (b *Broker) EndChanges() { b.changes.once.Do(b.changes.close) }

// alone runs f when no other change is running. After close it returns an error; close also cancels f's context if f
// takes long.
func (c *changes) alone(ctx context.Context, f func(ctx context.Context) error) error {
	select {
	case c.token <- struct{}{}:
	case <-c.over:
		return errShuttingDown
	case <-ctx.Done():
		return errcode.New(errcode.MetadataUnavailable, "another change of topics is still under way", "try again")
	}
	defer func() { <-c.token }()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	c.end.Store(&cancel)
	select {
	case <-c.over: // checked after end was set, so that close can cancel every change
		return errShuttingDown
	default:
	}
	return f(ctx)
}

// close waits for the running change and cancels it if it takes long. No other change starts afterwards.
//
// Reconcile has no deadline, because opening a log may take long. So close cancels its context after closeTimeout.
func (c *changes) close() {
	close(c.over)
	patience := time.NewTimer(closeTimeout)
	defer patience.Stop()
	select {
	case c.token <- struct{}{}:
		return
	case <-patience.C:
	}
	if end := c.end.Load(); end != nil {
		(*end)(errShuttingDown)
	}
	c.token <- struct{}{}
}

// run runs f when no other change of topics is running, for at most changeTimeout.
func (c *changes) run(ctx context.Context, f func(ctx context.Context) error) error {
	// A change continues if the client disconnects.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), changeTimeout)
	defer cancel()
	return c.alone(ctx, f)
}

// requestReconcile requests a comparison of the topics with the metadata, which runs in the background.
func (c *changes) requestReconcile() {
	select {
	case c.reconcileDue <- struct{}{}:
	default: // a request is pending already
	}
}
