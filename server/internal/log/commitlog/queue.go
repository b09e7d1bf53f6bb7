package commitlog

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/limits"
)

const (
	// groupBytesMax is the largest size of a write group, unless a single record is larger. A write group is written
	// and synced at once. So a crash can damage at most this much at the end of the log.
	groupBytesMax = 1 << 20
	// queueGroupsMax is the number of full write groups that may wait while another one is written. It keeps the disk
	// busy and limits the waiting records to a few MiB. Further write groups need a Lender.
	queueGroupsMax = 2
	// spareGroupsMax is the number of write groups that are kept for reuse.
	spareGroupsMax = 2
)

// writeQueue gathers the records of publishers into write groups, and passes these to the writer. It bounds their
// number and their memory. It is safe for concurrent use.
type writeQueue struct {
	cfg    *config
	route  *router
	memory queueMemory

	mu        sync.Mutex
	pending   *writeGroup    // collects new records; nil if there are none
	full      []*writeGroup  // closed to further records, in order; at most queueGroupsMax without a loan
	filled    time.Time      // when a write group first became full since the writer took one; zero: none has
	spare     []*writeGroup  // write groups to use again; at most spareGroupsMax
	requested [jobWrite]bool // by job
	closed    *errcode.Error // why publishes are refused, or nil
	room      chan struct{}  // closed when the writer takes a write group; nil: no publisher waits
	work      *sync.Cond     // signalled when there is work for the writer, or when the partition is closed
	turn      turn
}

// extend adds a copy of r to the newest run, if that belongs to completion and has room.
func (q *writeQueue) extend(r *record.Record, completion Completion) bool {
	bound := record.EncodedBound(r)
	q.mu.Lock()
	defer q.mu.Unlock()
	g := q.pending
	takesRecords := g != nil && !g.whole && !g.conditional && q.closed == nil
	if !takesRecords || g.size()+bound > q.cfg.settings().groupBytes() {
		return false
	}
	last := &g.waiters[len(g.waiters)-1]
	if last.completion != completion || !q.hasMemory(bound) {
		return false
	}
	last.n++
	g.batch.Append(r)
	g.times.Add(r.Timestamp)
	q.count(g, g.size())
	return true
}

// TooLarge returns the error for a record that exceeds the message.bytes of its topic.
func TooLarge(topic string, limit int) *errcode.Error {
	return errcode.New(errcode.TooLarge, fmt.Sprintf("record exceeds the topic's message.bytes of %d", limit),
		fmt.Sprintf("send a smaller record, or raise the limit with TOPIC ALTER %s message.bytes=<size>", topic))
}

// checkRecord checks r against the settings. c may be nil.
func (q *writeQueue) checkRecord(r *record.Record, c *Conditions) *errcode.Error {
	if q.cfg.settings().tooLarge(r) && !c.isLeadersOwn() {
		return TooLarge(q.cfg.name.Topic, q.cfg.settings().MessageBytes)
	}
	if q.cfg.settings().lacksKey(r) {
		return setting.KeyRequired(q.cfg.name.Topic)
	}
	return nil
}

// addRecord checks r against the settings, waits for room, and begins a run with a copy of r. c may be nil.
func (q *writeQueue) addRecord(stop <-chan struct{}, r *record.Record, c *Conditions, completion Completion) *errcode.Error {
	if err := q.checkRecord(r, c); err != nil {
		return err
	}
	if c == nil && q.cfg.settings().mayRefuse() {
		c = &Conditions{Next: -1}
	}
	bound := record.EncodedBound(r)
	fence := fenceOf(completion)
	checked := c != nil && c.SchedulesChecked
	return q.offer(stop, completion, bound, func() bool {
		g := q.groupLocked(groupKind{conditional: c != nil && q.route.Load().remote != nil, fence: fence, schedulesChecked: checked}, bound)
		if g == nil {
			return false
		}
		q.beginRunLocked(g, r, c, waiter{completion: completion, n: 1, fence: fence})
		return true
	})
}

// beginRunLocked adds a copy of r to g. c may be nil.
func (q *writeQueue) beginRunLocked(g *writeGroup, r *record.Record, c *Conditions, w waiter) {
	if c != nil {
		g.conditions = append(g.conditions, conditional{Conditions: *c, record: g.batch.Count(), waiter: int32(len(g.waiters))})
	}
	q.addWaiterLocked(g, w)
	g.batch.Append(r)
	g.times.Add(r.Timestamp)
	q.count(g, g.size())
}

// addBatches waits for room and adds batches. kept reports that the queue keeps their memory.
func (q *writeQueue) addBatches(stop <-chan struct{}, b *Batches, completion Completion) (kept bool, err *errcode.Error) {
	err = q.offer(stop, completion, len(b.Bytes), func() (added bool) {
		added, kept = q.addBatchesLocked(b, completion)
		return added
	})
	return kept, err
}

// tryAddBatches is addBatches without a wait.
func (q *writeQueue) tryAddBatches(b *Batches, completion Completion) (added, kept bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed != nil || !fenceOf(completion).holds(q.route.Load()) || !q.hasMemory(len(b.Bytes)) {
		return false, false
	}
	return q.addBatchesLocked(b, completion)
}

// addBatchesLocked adds batches if there is room. kept reports that it keeps their memory.
func (q *writeQueue) addBatchesLocked(b *Batches, completion Completion) (added, kept bool) {
	leaderOnly := b.LeaderOnly && q.route.Load().isReplicated() && !record.Batch(b.Bytes).Transactional()
	kind := groupKind{whole: true, numbered: isNumbered(b.Bytes), leaderOnly: leaderOnly, urgent: b.Urgent, schedulesChecked: b.SchedulesChecked}
	kind.rollupDenied = b.RollupDenied
	kind.restored = record.Batch(b.Bytes).Epoch() == record.KeepOffsets
	kind.isFenced = q.cfg.settings().IsFenced
	kind.passesFence = kind.isFenced && record.Batch(b.Bytes).Transactional()
	g := q.groupLocked(kind, len(b.Bytes))
	if g == nil {
		return false, false
	}
	w := waiter{completion: completion, n: b.Records, link: b.Link, fence: fenceOf(completion), bytes: len(b.Bytes), anySequence: b.AnySequence}
	kept = q.keepLocked(g, b)
	if kept {
		w.kept = b.Bytes
	} else {
		g.buf = append(g.buffer(), b.Bytes...)
	}
	q.addWaiterLocked(g, w)
	q.count(g, g.size())
	return true, kept
}

// offer calls addLocked until there was room, the publish timeout has passed or stop is closed.
func (q *writeQueue) offer(stop <-chan struct{}, completion Completion, bytes int, addLocked func() bool) *errcode.Error {
	f := fenceOf(completion)
	var deadline <-chan time.Time // created only if a wait is needed
	for {
		q.mu.Lock()
		if q.closed != nil {
			defer q.mu.Unlock()
			return q.closed
		}
		if !f.holds(q.route.Load()) {
			q.mu.Unlock()
			return notLeader(q.cfg.address)
		}
		hasMemory := q.hasMemory(bytes)
		added := hasMemory && addLocked()
		if !added && q.room == nil {
			q.room = make(chan struct{})
		}
		room := q.room
		filled := q.filled
		q.mu.Unlock()
		if added {
			return nil
		}
		var stalled <-chan time.Time
		if !hasMemory {
			stalled = time.After(budgetRetry)
		} else if lender, ok := completion.(Lender); ok {
			if left := stallTime - time.Since(filled); left > 0 {
				stalled = time.After(left)
			} else if q.borrow(lender) {
				continue
			}
		}
		if deadline == nil {
			deadline = time.After(q.cfg.PublishTimeout)
		}
		select {
		case <-room:
			continue
		case <-stalled:
			continue
		case <-deadline:
		case <-stop:
		}
		return errcode.New(errcode.StorageUnavailable, fmt.Sprintf("%s took no record before the deadline", q.cfg.address),
			"nothing was written; try again")
	}
}

func (q *writeQueue) addWaiterLocked(g *writeGroup, c waiter) {
	g.waiters = append(g.waiters, c)
	if q.turn == turnFree && !isCarried(c.completion) {
		q.work.Signal()
	}
}

// groupLocked returns a write group with room for more bytes of the same kind. It starts a new write group if needed,
// and returns nil if the queue is full.
func (q *writeQueue) groupLocked(kind groupKind, bytes int) *writeGroup {
	if g := q.pending; g != nil {
		if g.groupKind == kind && g.size()+bytes <= q.cfg.settings().groupBytes() {
			return g
		}
		if !q.hasQueueRoomLocked() {
			return nil
		}
		q.full = append(q.full, g)
		q.pending = nil
	}
	g := &writeGroup{}
	if n := len(q.spare); n > 0 {
		g = q.spare[n-1]
		q.spare = q.spare[:n-1]
	}
	g.groupKind = kind
	g.waiters = g.waiters[:0]
	g.conditions = g.conditions[:0]
	g.duplicates = g.duplicates[:0]
	g.each = nil
	g.flight = flight{}
	g.readers.Store(0)
	g.times = limits.NoTimes
	if !kind.whole {
		g.batch.Reset(g.buffer())
	}
	q.pending = g
	return g
}

// job is a kind of work for the writer.
type job uint8

const (
	jobShowRecovered job = iota // the log was opened again, and has records that readers do not see yet
	jobTick                     // see Partition.Tick
	jobSendAgain                // a former leader has returned a write group
	jobWrite                    // the oldest write group; this job and the next cannot be requested
	jobFinish                   // the queue is closed and empty
)

// request gives the writer a job. Requests for the same job are merged until the writer takes it.
func (q *writeQueue) request(j job) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.requested[j] = true
	q.wakeWriterLocked()
}

// next waits for the writer's next job.
func (q *writeQueue) next() job {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.turn = turnFree
	j, isDue := q.jobLocked()
	for !isDue || q.turn == turnOfCarrier {
		q.work.Wait()
		j, isDue = q.jobLocked()
	}
	q.turn = turnOfWriter
	if j < jobWrite {
		q.requested[j] = false
	}
	return j
}

// jobLocked returns the next job. Requested jobs come first, because under steady load there is always a write group.
func (q *writeQueue) jobLocked() (_ job, isDue bool) {
	for j := range jobWrite {
		if q.requested[j] && (q.closed == nil || j == jobSendAgain) {
			return j, true
		}
	}
	if len(q.full) > 0 || q.pending != nil {
		return jobWrite, true
	}
	return jobFinish, q.closed != nil
}

// dequeue removes the oldest write group. It returns nil if all were refused meanwhile.
func (q *writeQueue) dequeue() *writeGroup {
	q.mu.Lock()
	defer q.mu.Unlock()
	g := q.pending
	if len(q.full) > 0 {
		g = q.full[0]
		q.full = slices.Delete(q.full, 0, 1)
	} else {
		q.pending = nil
	}
	q.wakePublishersLocked()
	return g
}

// reuse keeps g for a later write group, and frees its memory. The completion and each reader of its parts
// call it once, and only the last call has an effect.
func (q *writeQueue) reuse(g *writeGroup) {
	if g.readers.Add(-1) >= 0 {
		return
	}
	q.free(g)
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.spare) < spareGroupsMax {
		q.spare = append(q.spare, g)
	}
}

// refuseFenced refuses the queued requests whose fence does not hold any more. They must not wait behind write groups
// for the next leader, because that broker may wait for their outcome.
func (q *writeQueue) refuseFenced() {
	var refused refusals
	var empty []*writeGroup
	isEmpty := func(g *writeGroup) bool {
		refused = append(refused, g.removeRefused(q.cfg.address, q.route.Load(), false)...)
		if len(g.waiters) == 0 {
			empty = append(empty, g)
		}
		return len(g.waiters) == 0
	}
	q.mu.Lock()
	q.full = slices.DeleteFunc(q.full, isEmpty)
	if q.pending != nil && isEmpty(q.pending) {
		q.pending = nil
	}
	q.wakePublishersLocked()
	q.mu.Unlock()
	for _, g := range empty {
		q.free(g)
	}
	refused.complete()
}

func (q *writeQueue) wakePublishersLocked() {
	if q.room != nil {
		close(q.room)
		q.room = nil
	}
	q.filled = time.Time{}
}

// close refuses further records. With discard, it removes the write groups, which the caller must complete and free.
func (q *writeQueue) close(reason *errcode.Error, discard bool) (dropped []*writeGroup) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed == nil {
		q.closed = reason
	}
	if discard {
		dropped = q.full
		if q.pending != nil {
			dropped = append(dropped, q.pending)
		}
		q.full = nil
		q.pending = nil
	}
	q.wakePublishersLocked()
	q.work.Broadcast()
	return dropped
}

// closedBy returns why the partition was closed, or nil.
func (q *writeQueue) closedBy() *errcode.Error {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.closed
}
