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

	incomplete atomic.Bool // some changes are not applied yet; reconcileLoop retries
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

// newsKept is the number of created and deleted topics whose names are kept.
const newsKept = 1024

// changeLog records changes of the served topics. Guarded by Broker.mu, except version.
type changeLog struct {
	version atomic.Uint64 // counts all changes
	changed chan struct{} // closed and replaced by each change
	names   []string      // names of the last created and deleted topics, as a ring buffer
	count   uint64        // number of all names so far
}

// addLocked records a change. name is the topic that was added or removed; it is empty if the set of topics is the
// same.
func (n *changeLog) addLocked(name string) {
	if name != "" && !isInternal(name) {
		if len(n.names) < newsKept {
			n.names = append(n.names, name)
		} else {
			n.names[n.count%newsKept] = name
		}
		n.count++
	}
	n.version.Add(1)
	close(n.changed)
	n.changed = make(chan struct{})
}

// ChangedTopics returns the names of topics that were created or deleted after the first n changes. It also returns the
// value of n for the next call, and a channel that is closed at the next change. If ok is false, the names are no
// longer known, and any topic may have changed.
func (b *Broker) ChangedTopics(n uint64) (names []string, next uint64, changed <-chan struct{}, ok bool) {
	b.mu.RLock()
	defer b.mu.RUnlock()
	next, changed = b.changeLog.count, b.changeLog.changed
	if next-n > uint64(len(b.changeLog.names)) {
		return nil, next, changed, false
	}
	for ; n < next; n++ {
		names = append(names, b.changeLog.names[n%newsKept])
	}
	return names, next, changed, true
}
