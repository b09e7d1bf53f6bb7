package broker

import (
	"context"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// changes orders the changes of topics until it is closed. A change runs alone, unless it depends on no other topic: then
// it runs beside such changes of other names. Lookups never wait for a change.
type changes struct {
	listener atomic.Pointer[func(Event)] // see Broker.OnEvent

	room     *semaphore.Weighted // has changesRoom units; a change that runs alone takes all
	running  nameSet             // of the changes that run beside each other
	reserved nameSet             // see Reservations
	subjects patternSet          // of the creations that run beside each other
	bucket   iolock.Mutex        // held while a creation prepares the bucket

	over               <-chan struct{} // closed by close
	waits, work        context.Context // close ends the first at once, and the second after closeTimeout
	endWaits, stopWork context.CancelFunc
	once               iolock.Once // for close

	// reconcileDue holds a token after a change with an unknown outcome or a restart of a plugin, until topics were
	// compared with the metadata store.
	reconcileDue chan struct{}
	incomplete   atomic.Bool // some changes are not applied yet; reconcileLoop retries
}

// changesRoom limits the partitions that are created or deleted at the same time, so that each change meets its deadline.
const changesRoom = 256

func newChanges() *changes {
	c := &changes{room: semaphore.NewWeighted(changesRoom), reconcileDue: make(chan struct{}, 1)}
	c.waits, c.endWaits = context.WithCancel(context.Background())
	c.work, c.stopWork = context.WithCancel(context.Background())
	c.over = c.waits.Done()
	return c
}

// EndChanges waits for the running changes and cancels them if they take long. No other change starts afterwards. Close
// calls it too.
func (b *Broker) EndChanges() { b.changes.once.Do(b.changes.close) }

var errChanging = errcode.New(errcode.MetadataUnavailable, "another change of topics is still under way", "try again")

// alone runs f when no other change is running. After close it returns an error; close also cancels f's context if f
// takes long.
func (c *changes) alone(ctx context.Context, f func(ctx context.Context) error) error {
	return c.withRoom(ctx, changesRoom, f)
}

func (c *changes) withRoom(ctx context.Context, units int64, f func(ctx context.Context) error) error {
	waiting, endWait := context.WithCancel(ctx)
	defer endWait()
	defer context.AfterFunc(c.waits, endWait)()
	err := c.room.Acquire(waiting, units)
	if err == nil {
		defer c.room.Release(units)
	}
	switch {
	case c.waits.Err() != nil:
		return errShuttingDown
	case err != nil:
		return errChanging
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(c.work, func() { cancel(errShuttingDown) })()
	return f(ctx)
}

// close waits for the running changes and cancels them if they take long. No other change starts afterwards.
//
// Reconcile has no deadline, because opening a log may take long. So close cancels its context after closeTimeout.
func (c *changes) close() {
	c.endWaits()
	patience := time.AfterFunc(closeTimeout, c.stopWork)
	defer patience.Stop()
	_ = c.room.Acquire(context.Background(), changesRoom) // only the end of its context would fail it
}

// runBeside works like run for a change that depends on no other topic, and creates or deletes so many partitions.
func (c *changes) runBeside(ctx context.Context, name string, partitions int32, f func(ctx context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), changeTimeout)
	defer cancel()
	return c.beside(ctx, name, partitions, f)
}

// runCreation works like runBeside for a new topic. It also waits for creations with overlapping subjects, because f
// compares the topic only with the served ones.
func (c *changes) runCreation(ctx context.Context, name string, patterns []string, partitions int32, f func(ctx context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), changeTimeout)
	defer cancel()
	release := c.subjects.add(ctx, append([]string{name}, patterns...))
	if release == nil {
		return errChanging
	}
	defer release()
	return c.beside(ctx, name, partitions, f)
}

func (c *changes) beside(ctx context.Context, name string, partitions int32, f func(ctx context.Context) error) error {
	if !c.running.addAlone(ctx, name) {
		return errChanging
	}
	defer c.running.remove(name)
	return c.withRoom(ctx, int64(min(max(partitions, 1), changesRoom)), f)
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
