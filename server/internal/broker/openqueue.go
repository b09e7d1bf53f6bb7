package broker

import (
	"context"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/reopen"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// retryParallel is the number of concurrent retries at one store. Each of them may hang.
const retryParallel = 8

// openQueue schedules the attempts to open lazy partitions. A first attempt starts as soon as there is room, earlier if
// a request waits for it. Retries follow after growing pauses, and at once when the store's plugin has started. A
// partition leaves the queue when it is open; after later failures its engine reopens it.
//
// Opening partitions only on request was rejected, because retention must reach quiet partitions too.
type openQueue struct {
	open     func(ctx context.Context, p *lazyPartition) error // makes one attempt; the first one calls p.resolve
	stopping <-chan struct{}                                   // ends the waits of requests

	mu      sync.Mutex
	entries map[*lazyPartition]*openEntry
	lanes   map[laneKey]*lane
	work    sync.WaitGroup
}

// laneKey separates the attempts that must not delay each other, because some may hang.
type laneKey struct {
	store   string
	isRetry bool
}

// lane has the entries that wait for a limited number of concurrent attempts. An entry can be in both lists.
type lane struct {
	wanted, rest []*openEntry
	free         int // how many more attempts may run
}

type openState int

const (
	openQueued openState = iota
	openWanted           // queued before the others
	openRunning
	openPaused // until its timer fires
	openRemoved
)

// openEntry is a partition in the queue. Guarded by openQueue.mu.
type openEntry struct {
	partition *lazyPartition
	state     openState
	key       laneKey
	schedule  reopen.Schedule
	timer     *time.Timer
	attempt   openAttempt // the newest one
	skipPause bool        // the store has started during the attempt
}

type openAttempt struct {
	cancel context.CancelFunc
	done   chan struct{}
}

func newOpenQueue(open func(context.Context, *lazyPartition) error, stopping <-chan struct{}) *openQueue {
	return &openQueue{open: open, stopping: stopping, entries: make(map[*lazyPartition]*openEntry), lanes: make(map[laneKey]*lane)}
}

// add queues the partitions of t that are not open, and sets t.lazyPartitions. Call it before t is served.
func (q *openQueue) add(t *Topic) {
	q.mu.Lock()
	defer q.mu.Unlock()
	key := laneKey{store: t.Meta.Store()}
	l := q.laneLocked(key)
	t.lazyPartitions = make([]*lazyPartition, len(t.partitions))
	for i := range t.partitions {
		if t.partitions[i] != nil { // another broker can lead it
			continue
		}
		p := newLazyPartition(q, t, i)
		t.lazyPartitions[i] = p
		q.entries[p] = &openEntry{partition: p, key: key}
		l.rest = append(l.rest, q.entries[p])
	}
	q.startLocked(key)
}

func (q *openQueue) laneLocked(key laneKey) *lane {
	l := q.lanes[key]
	if l == nil {
		l = &lane{free: openParallel}
		if key.isRetry {
			l.free = retryParallel
		}
		q.lanes[key] = l
	}
	return l
}

// prioritize moves partitions before those that no request waits for. It ignores nil.
func (q *openQueue) prioritize(partitions ...*lazyPartition) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, p := range partitions {
		if e := q.entries[p]; e != nil && e.state == openQueued {
			e.state = openWanted
			l := q.lanes[e.key]
			l.wanted = append(l.wanted, e)
		}
	}
}

// dequeue returns nil if both lists are empty.
func (l *lane) dequeue() *openEntry {
	list := &l.wanted
	if len(*list) == 0 {
		list = &l.rest
	}
	if len(*list) == 0 {
		return nil
	}
	e := (*list)[0]
	(*list)[0] = nil
	*list = (*list)[1:]
	return e
}

// startLocked starts as many attempts as a lane allows.
func (q *openQueue) startLocked(key laneKey) {
	l := q.lanes[key]
	for l.free > 0 {
		e := l.dequeue()
		if e == nil {
			return
		}
		waitsHere := e.key == key && (e.state == openQueued || e.state == openWanted)
		if !waitsHere {
			continue
		}
		ctx, cancel := context.WithCancel(context.Background())
		done := make(chan struct{})
		e.attempt = openAttempt{cancel, done}
		e.state = openRunning
		e.skipPause = false
		l.free--
		q.work.Go(func() {
			defer close(done)
			defer cancel()
			q.finish(e, q.open(ctx, e.partition))
		})
	}
}

// finish handles the result of an attempt, and starts the next one of its lane.
func (q *openQueue) finish(e *openEntry, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.lanes[e.key].free++
	q.startLocked(e.key)
	if err == nil || e.state == openRemoved {
		e.state = openRemoved
		delete(q.entries, e.partition)
		return
	}
	e.state = openPaused
	e.key.isRetry = true
	if !e.skipPause {
		e.schedule.Fail(time.Now())
	}
	e.timer = time.AfterFunc(time.Until(e.schedule.Due()), func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.endPauseLocked(e)
	})
}

func (q *openQueue) endPauseLocked(e *openEntry) {
	if e.state != openPaused {
		return
	}
	e.timer.Stop()
	e.state = openQueued
	l := q.laneLocked(e.key)
	l.rest = append(l.rest, e)
	q.startLocked(e.key)
}

// retryNow ends the pauses of a store's offline partitions.
func (q *openQueue) retryNow(store string) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, e := range q.entries {
		if e.key.isRetry && e.key.store == store {
			e.schedule.Restart(time.Now())
			e.skipPause = true
			q.endPauseLocked(e)
		}
	}
}

// removeTopic removes the partitions of a deleted topic. On return no attempt for them is running.
func (q *openQueue) removeTopic(t *Topic, reason *errcode.Error) {
	first, retries := q.remove(reason, func(p *lazyPartition) bool { return p.topic == t.state })
	endAttempts(append(first, retries...), closeTimeout)
}

// close removes all partitions, and ends their attempts. No topic may be added afterwards.
func (q *openQueue) close() {
	first, retries := q.remove(errShuttingDown, func(*lazyPartition) bool { return true })
	endAttempts(first, closeTimeout)
	endAttempts(retries, 0)
	q.work.Wait()
}

// remove removes the selected partitions, and returns their running attempts. Those without an attempt so far get the
// reason as their result.
func (q *openQueue) remove(reason *errcode.Error, selects func(*lazyPartition) bool) (first, retries []openAttempt) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for p, e := range q.entries {
		if !selects(p) {
			continue
		}
		switch {
		case e.state == openRunning && e.key.isRetry:
			retries = append(retries, e.attempt)
		case e.state == openRunning:
			first = append(first, e.attempt)
		case e.state == openPaused:
			e.timer.Stop()
		case !e.key.isRetry:
			p.resolve(nil, reason)
		}
		e.state = openRemoved
		delete(q.entries, p)
	}
	return first, retries
}

// endAttempts waits for attempts, and cancels them after a timeout. Cancelling one may end the store's process.
func endAttempts(attempts []openAttempt, timeout time.Duration) {
	timer := time.AfterFunc(timeout, func() {
		for _, a := range attempts {
			a.cancel()
		}
	})
	defer timer.Stop()
	for _, a := range attempts {
		<-a.done
	}
}
