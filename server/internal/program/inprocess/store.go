package inprocess

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// The time limits of calls, as in package storagerpc.
const (
	shortCall = 5 * time.Second
	openCall  = 30 * time.Second
	longCall  = time.Minute
)

// storeClient gives the calls of a store the deadlines that they have between processes. So the core can give up on a
// store whose disk is frozen. It calls an optional method only if the store's description offers it.
type storeClient struct {
	store Store
	calls sync.WaitGroup

	mu      sync.Mutex
	stopped bool
}

// stop waits for the calls in progress, as the end of a process waits for its writes.
func (c *storeClient) stop() error {
	c.mu.Lock()
	c.stopped = true
	c.mu.Unlock()
	c.calls.Wait()
	return c.store.Stop()
}

// start runs a call in the background, and reports false if the store has stopped.
func (c *storeClient) start(call func()) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.stopped {
		c.calls.Go(call)
	}
	return !c.stopped
}

// ask calls a method of the store, and waits at most for limit.
func ask[Request, Answer any](ctx context.Context, c *storeClient, limit time.Duration,
	method func(context.Context, Request) (Answer, error), r Request) (Answer, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var answer, none Answer
	var err error
	done := make(chan struct{})
	started := c.start(func() {
		answer, err = method(ctx, r)
		close(done)
	})
	if !started {
		return none, storage.ErrGone
	}
	select {
	case <-done:
		if err == nil || ctx.Err() == nil {
			return answer, err
		}
	case <-ctx.Done():
		c.start(func() {
			<-done
			closeFileOf(answer)
		})
	}
	return none, fmt.Errorf("%w: %w", storage.ErrNoAnswer, ctx.Err())
}

// closeFileOf closes the file in an answer that came too late. Otherwise it would keep its space after its deletion.
func closeFileOf(answer any) {
	var file storage.File
	switch a := answer.(type) {
	case storage.File:
		file = a
	case storage.Opened:
		file = a.Lease.File
	case storage.Lease:
		file = a.File
	case storage.Extent:
		file = a.File
	}
	if file != nil {
		_ = file.Close() // nothing was written
	}
}

// order is ask for a method without a result.
func order[Request any](ctx context.Context, c *storeClient, limit time.Duration, method func(context.Context, Request) error, r Request) error {
	_, err := ask(ctx, c, limit, func(ctx context.Context, r Request) (any, error) { return nil, method(ctx, r) }, r)
	return err
}

func (c *storeClient) Describe(ctx context.Context) (storage.Description, error) {
	return ask(ctx, c, shortCall, func(ctx context.Context, _ any) (storage.Description, error) { return c.store.Describe(ctx) }, nil)
}

func (c *storeClient) Room(ctx context.Context) error {
	return order(ctx, c, longCall, func(ctx context.Context, _ any) error { return c.store.Room(ctx) }, nil)
}

func (c *storeClient) Open(ctx context.Context, r storage.OpenRequest) (storage.Opened, error) {
	return ask(ctx, c, openCall, c.store.Open, r)
}

func (c *storeClient) Roll(ctx context.Context, r storage.RollRequest) (storage.Lease, error) {
	r.Entries = slices.Clone(r.Entries) // the call may outlive its caller
	return ask(ctx, c, shortCall, c.store.Roll, r)
}

func (c *storeClient) Locate(ctx context.Context, r storage.LocateRequest) (storage.Extent, error) {
	return ask(ctx, c, shortCall, c.store.Locate, r)
}

func (c *storeClient) Note(ctx context.Context, r storage.Note) error {
	r.Entries = slices.Clone(r.Entries) // the call may outlive its caller
	return order(ctx, c, shortCall, c.store.Note, r)
}

func (c *storeClient) Close(ctx context.Context, r storage.CloseRequest) error {
	return order(ctx, c, shortCall, c.store.Close, r)
}

func (c *storeClient) Delete(ctx context.Context, p storage.Partition) error {
	return order(ctx, c, shortCall, c.store.Delete, p)
}

func (c *storeClient) Expire(ctx context.Context, r storage.ExpireRequest) (record.Offset, error) {
	return ask(ctx, c, shortCall, c.store.Expire, r)
}

func (c *storeClient) Trim(ctx context.Context, r storage.TrimRequest) (storage.Trimmed, error) {
	return ask(ctx, c, shortCall, c.store.Trim, r)
}

func (c *storeClient) Truncate(ctx context.Context, r storage.TruncateRequest) (storage.Opened, error) {
	return ask(ctx, c, longCall, c.store.Truncate, r)
}

func (c *storeClient) Adoptable(ctx context.Context, topic string) (storage.Adoption, error) {
	return ask(ctx, c, longCall, c.store.Adoptable, topic)
}

func (c *storeClient) Begin(ctx context.Context, r storage.BeginRequest) ([]storage.EpochStart, error) {
	return ask(ctx, c, shortCall, c.store.(storage.Replicator).Begin, r)
}

func (c *storeClient) Mend(ctx context.Context, r storage.MendRequest) (storage.File, error) {
	return ask(ctx, c, shortCall, c.store.(storage.Replicator).Mend, r)
}

func (c *storeClient) Scratch(ctx context.Context, r storage.ScratchRequest) (storage.File, error) {
	return ask(ctx, c, longCall, c.store.(storage.Compactor).Scratch, r)
}

func (c *storeClient) Swap(ctx context.Context, r storage.SwapRequest) error {
	r.Entries = slices.Clone(r.Entries) // the call may outlive its caller
	return order(ctx, c, longCall, c.store.(storage.Compactor).Swap, r)
}
