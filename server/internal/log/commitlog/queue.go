package commitlog

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/sequence"
	"github.com/trunkline-mq/trunkline/internal/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/limits"
)

const (
	// groupBytesMax is the largest size of a group, unless a single record is larger. A group is written and synced at
	// once. So a crash can damage at most this much at the end of the log.
	groupBytesMax = 1 << 20
	// queueGroupsMax is the number of full groups that may wait while another one is written. It keeps the disk busy
	// and limits the waiting records to a few MiB. Further groups need a Lender.
	queueGroupsMax = 2
	// spareGroupsMax is the number of groups that are kept for reuse.
	spareGroupsMax = 2
)

// queue is the writer's work. Guarded by Partition.mu.
type queue struct {
	pending  *writeGroup    // collects new records; nil if there are none
	full     []*writeGroup  // closed to further records, in order; at most queueGroupsMax without a loan
	filled   time.Time      // when a group first became full since the writer took one; zero: none has
	spare    []*writeGroup  // groups to use again; at most spareGroupsMax
	ticked   bool           // Tick was called
	longer   bool           // the log was opened again and has records above the high watermark
	returned bool           // a forwarded group is to be sent again
	closed   *errcode.Error // why publishes are refused, or nil
	room     chan struct{}  // closed and replaced whenever the writer takes a group
	work     *sync.Cond     // signalled when there is work for the writer, or when the partition is closed
}

func (p *Partition) publish(stop <-chan struct{}, r *record.Record, c *Conditions, completion Completion) *errcode.Error {
	if p.tooLarge(r) && (c == nil || !c.marker) {
		return errcode.New(errcode.TooLarge,
			fmt.Sprintf("record exceeds the topic's message.bytes of %d", p.set.Load().MessageBytes),
			fmt.Sprintf("send a smaller record, or raise the limit with TOPIC ALTER %s message.bytes=<size>", p.Name.Topic))
	}
	if p.lacksKey(r) {
		return setting.KeyRequired(p.Name.Topic)
	}
	if c == nil && p.mayRefuse() {
		c = &Conditions{Next: -1}
	}
	bound := record.EncodedBound(r)
	fence := fenceOf(completion)
	return p.offer(stop, completion, bound, func() bool {
		g := p.groupLocked(groupKind{conditional: c != nil && p.route.Load().remote != nil, fence: fence}, bound)
		if g == nil {
			return false
		}
		if c != nil {
			g.conditions = append(g.conditions, conditional{Conditions: *c, record: g.batch.Count(), waiter: int32(len(g.waiters))})
		}
		p.addWaiterLocked(g, waiter{completion: completion, n: 1, fence: fence})
		g.batch.Append(r)
		g.times.Add(r.Timestamp)
		p.count(g, g.size())
		return true
	})
}

// addBatchesLocked adds batches if there is room. kept reports that it keeps their memory.
func (p *Partition) addBatchesLocked(b *Batches, completion Completion) (added, kept bool) {
	g := p.groupLocked(groupKind{whole: true, numbered: sequence.IsNumbered(b.Bytes), leaderOnly: b.LeaderOnly && p.IsReplicated()}, len(b.Bytes))
	if g == nil {
		return false, false
	}
	w := waiter{completion: completion, n: b.Records, link: b.Link, fence: fenceOf(completion), bytes: len(b.Bytes), anySequence: b.AnySequence}
	if kept = p.keepLocked(g, b); kept {
		w.kept = b.Bytes
	} else {
		g.buf = append(g.buffer(), b.Bytes...)
	}
	p.addWaiterLocked(g, w)
	p.count(g, g.size())
	return true, kept
}

// offer calls addLocked until there was room, the publish timeout has passed or stop is closed.
func (p *Partition) offer(stop <-chan struct{}, completion Completion, bytes int, addLocked func() bool) *errcode.Error {
	f := fenceOf(completion)
	var deadline <-chan time.Time // created only if a wait is needed
	for {
		p.mu.Lock()
		if p.closed != nil {
			defer p.mu.Unlock()
			return p.closed
		}
		if !f.holds(p.route.Load()) {
			p.mu.Unlock()
			return p.notLeader()
		}
		hasMemory := p.hasMemory(bytes)
		added := hasMemory && addLocked()
		room, filled := p.room, p.filled
		p.mu.Unlock()
		if added {
			return nil
		}
		var stalled <-chan time.Time
		if !hasMemory {
			stalled = time.After(budgetRetry)
		} else if lender, ok := completion.(Lender); ok {
			if left := stallTime - time.Since(filled); left > 0 {
				stalled = time.After(left)
			} else if p.borrow(lender) {
				continue
			}
		}
		if deadline == nil {
			deadline = time.After(p.opt.PublishTimeout)
		}
		select {
		case <-room:
			continue
		case <-stalled:
			continue
		case <-deadline:
		case <-stop:
		}
		return errcode.New(errcode.StorageUnavailable, fmt.Sprintf("%s took no record before the deadline", p.Address()),
			"nothing was written; try again")
	}
}

func (p *Partition) addWaiterLocked(g *writeGroup, c waiter) {
	g.waiters = append(g.waiters, c)
	if len(g.waiters) == 1 {
		p.work.Signal()
	}
}

// groupLocked returns a group with room for more bytes of the same kind. It starts a new group if needed, and returns
// nil if the queue is full.
func (p *Partition) groupLocked(kind groupKind, bytes int) *writeGroup {
	if g := p.pending; g != nil {
		if g.groupKind == kind && g.size()+bytes <= p.set.Load().groupBytes() {
			return g
		}
		if !p.hasQueueRoomLocked() {
			return nil
		}
		p.full, p.pending = append(p.full, g), nil
	}
	g := &writeGroup{}
	if n := len(p.spare); n > 0 {
		g, p.spare = p.spare[n-1], p.spare[:n-1]
	}
	g.groupKind = kind
	g.waiters = g.waiters[:0]
	g.conditions, g.duplicates, g.each, g.flight = g.conditions[:0], g.duplicates[:0], nil, flight{}
	g.readers.Store(0)
	g.times = limits.NoTimes
	if !kind.whole {
		g.batch.Reset(g.buffer())
	}
	p.pending = g
	return g
}

// nextGroup waits for work and returns the oldest group. It returns nil when the partition is closed and its queue is
// empty. Work on the log comes before groups, because under steady load there is always a group.
func (p *Partition) nextGroup() *writeGroup {
	p.mu.Lock()
	defer p.mu.Unlock()
	for {
		switch {
		case p.longer && p.closed == nil:
			p.longer = false
			return foundMore
		case p.ticked && p.closed == nil:
			p.ticked = false
			return lookAfter
		case p.returned:
			p.returned = false
			return sendAgain
		case len(p.full) > 0:
			g := p.full[0]
			p.full = append(p.full[:0], p.full[1:]...)
			p.wakePublishersLocked()
			return g
		case p.pending != nil:
			g := p.pending
			p.pending = nil
			p.wakePublishersLocked()
			return g
		case p.closed != nil:
			return nil
		}
		p.work.Wait()
	}
}

// reuse keeps g for a later group, and frees its memory. The completion and each reader of its parts
// call it once, and only the last call has an effect.
func (p *Partition) reuse(g *writeGroup) {
	if g.readers.Add(-1) >= 0 {
		return
	}
	p.free(g)
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.spare) < spareGroupsMax {
		p.spare = append(p.spare, g)
	}
}

// refuseFenced refuses the queued requests whose fence does not hold any more. They must not wait behind groups for the
// next leader, because that broker may wait for their outcome.
func (p *Partition) refuseFenced() {
	var refused refusals
	var empty []*writeGroup
	isEmpty := func(g *writeGroup) bool {
		refused = append(refused, p.removeRefused(g, p.route.Load(), false)...)
		if len(g.waiters) == 0 {
			empty = append(empty, g)
		}
		return len(g.waiters) == 0
	}
	p.mu.Lock()
	p.full = slices.DeleteFunc(p.full, isEmpty)
	if p.pending != nil && isEmpty(p.pending) {
		p.pending = nil
	}
	p.wakePublishersLocked()
	p.mu.Unlock()
	for _, g := range empty {
		p.free(g)
	}
	refused.complete()
}

func (p *Partition) wakePublishersLocked() {
	close(p.room)
	p.room, p.filled = make(chan struct{}), time.Time{}
}

// closedBy returns why the partition was closed, or nil.
func (p *Partition) closedBy() *errcode.Error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.closed
}
