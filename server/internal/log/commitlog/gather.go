package commitlog

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/sequence"
	"github.com/trunkline-mq/trunkline/internal/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/limits"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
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

// Completion receives the outcome of a run: consecutive records of one publisher. Resolved is called once, and must not
// block. Written records with the same acks are completed one at a time, in the order of their offsets.
type Completion interface {
	Resolved(o Outcome)
}

// Outcomes is a Completion for a caller that waits. It needs room for each outcome.
type Outcomes chan Outcome

// Resolved implements Completion.
func (c Outcomes) Resolved(o Outcome) { c <- o }

// OffsetObserver is a Completion that needs the offsets of its records before readers can see them. OffsetsAssigned is
// called at most once, before Resolved, and must not block. It is not called if no record was written.
type OffsetObserver interface {
	OffsetsAssigned(base record.Offset, n int32)
}

// EarlyObserver is an OffsetObserver that can do without the offsets. For a partition of another broker they cost a
// message.
type EarlyObserver interface {
	OffsetObserver
	WantsOffsets() bool
}

// Outcome is the result of a run: its N records have the offsets [Base, Base+N) and the given durability, or all have
// failed with Err.
type Outcome struct {
	Base       record.Offset
	N          int
	Durability string
	AppendTime int64 // that the leader on this broker has given whole batches, in milliseconds; 0: none
	Duplicate  bool  // the record was not written, because the one at Base has the same id or sequence number
	Err        *errcode.Error
}

// writeGroup is a group of records that are written and synced together. It consists of one batch built from single
// records, or of whole batches from clients. It also holds the completions that wait for the outcome.
//
// It is at most 1 MiB, or one larger record. One batch per connection was rejected: it needs more headers and
// checksums, and the order of answers does not depend on it.
type writeGroup struct {
	groupKind
	groupMemory
	batch   record.Builder // the batch of single records, which is built in buf
	times   limits.Times   // of the single records
	waiters []waiter

	conditions []conditional // in the order of their records
	duplicates []duplicate   // of records in this group
	each       []Outcome     // of each request, if the leader has checked conditions or sequence numbers

	flight
	readers atomic.Int32 // goroutines that send the parts to followers, and read waiters for that
}

// size is the number of bytes gathered so far.
func (g *writeGroup) size() int {
	if g.whole {
		return len(g.buf) + g.kept
	}
	return g.batch.Size()
}

// records returns the number of records.
func (g *writeGroup) records() (n int32) {
	for i := range g.waiters {
		n += g.waiters[i].n
	}
	return n
}

func (g *writeGroup) acks() replica.Acks {
	if g.leaderOnly {
		return replica.AcksLeader
	}
	return replica.AcksAll
}

type waiter struct {
	completion  Completion
	n           int32
	link        Link
	fence       fence
	bytes       int    // size of its batches; 0 for single records
	kept        []byte // its batches in the owner's memory; nil if they were copied
	anySequence bool
}

// reportOffsets reports the offsets to the completions that need them.
func (g *writeGroup) reportOffsets(base record.Offset) {
	for i := range g.waiters {
		c := &g.waiters[i]
		if p, ok := c.completion.(OffsetObserver); ok {
			p.OffsetsAssigned(base, c.n)
		}
		base += record.Offset(c.n)
	}
}

// complete reports the outcome to every completion. o.Base is the offset of the first record in the group.
func (g *writeGroup) complete(o Outcome) {
	for i := range g.waiters {
		c := &g.waiters[i]
		if o.Err != nil {
			c.link.Break()
		}
		o.N = int(c.n)
		c.completion.Resolved(o)
		o.Base += record.Offset(c.n)
		c.completion = nil
	}
}

// completeEach reports its own outcome to every completion.
func (g *writeGroup) completeEach() {
	for i := range g.waiters {
		c := &g.waiters[i]
		if g.each[i].Err != nil {
			c.link.Break()
		}
		c.completion.Resolved(g.each[i])
		c.completion = nil
	}
}

// Extend adds a copy of r to the newest run of the pending group, if that run belongs to completion and there is room.
// Otherwise it returns false, and the caller starts a new run with Publish.
func (p *Partition) Extend(r *record.Record, completion Completion) bool {
	if p.tooLarge(r) || p.lacksKey(r) || p.mayRefuse() {
		return false
	}
	bound := record.EncodedBound(r)
	p.mu.Lock()
	defer p.mu.Unlock()
	g := p.pending
	if g == nil || g.whole || g.conditional || p.closed != nil || g.size()+bound > p.set.Load().groupBytes() {
		return false
	}
	last := &g.waiters[len(g.waiters)-1]
	if last.completion != completion || !p.hasMemory(bound) {
		return false
	}
	last.n++
	g.batch.Append(r)
	g.times.Add(r.Timestamp)
	p.count(g, g.size())
	return true
}

// Publish adds a copy of r as the first record of a new run. It waits for room until the publish timeout has passed or
// stop is closed. If it returns nil, completion will be called. If it returns an error, completion is not called, and r
// is certainly not written.
func (p *Partition) Publish(stop <-chan struct{}, r *record.Record, completion Completion) *errcode.Error {
	return p.publish(stop, r, nil, completion)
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

// mayRefuse reports whether each record needs an outcome of its own, because the stream can be full.
func (p *Partition) mayRefuse() bool {
	rules := p.set.Load().Limits
	return rules != nil && rules.Refuses()
}

// Batches are whole batches from a client. A batch with a sequence number must be the only one.
type Batches struct {
	Bytes   []byte // checked; their offsets and epoch are set in place when they are written
	Records int32
	// Owner is called when Bytes is no longer needed. If it is nil, Bytes belongs to the caller and is copied.
	Owner Owner
	Held  int  // size of the owner's whole buffer; may be 0 if that is only Bytes
	Link  Link // after a failed request of the same chain, the batches are not written
	// LeaderOnly stands for acks=1: the outcome does not wait for other replicas.
	LeaderOnly bool
	// AnySequence lets a producer that the partition does not know begin with any sequence number. It needs Fenced.
	AnySequence bool
}

// Produce adds b. It waits, fails and calls completion as Publish does. In every case it finally calls b's owner. If b
// is not written, it breaks b's link.
func (p *Partition) Produce(stop <-chan struct{}, b Batches, completion Completion) *errcode.Error {
	kept := false
	err := p.offer(stop, completion, len(b.Bytes), func() (added bool) {
		added, kept = p.addBatchesLocked(&b, completion)
		return added
	})
	if err != nil {
		b.Link.Break()
	}
	if b.Owner != nil && !kept {
		b.Owner.Free()
	}
	return err
}

// TryProduce is Produce without a wait. It returns false if there is no room, or if Produce would fail. Then it
// has done nothing.
func (p *Partition) TryProduce(b Batches, completion Completion) bool {
	p.mu.Lock()
	if p.closed != nil || !fenceOf(completion).holds(p.route.Load()) || !p.hasMemory(len(b.Bytes)) {
		p.mu.Unlock()
		return false
	}
	added, kept := p.addBatchesLocked(&b, completion)
	p.mu.Unlock()
	if added && b.Owner != nil && !kept {
		b.Owner.Free()
	}
	return added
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

func (p *Partition) lacksKey(r *record.Record) bool { return r.Key == nil && p.set.Load().KeyRequired }

// tooLarge reports whether key, value and headers of r together exceed the topic's limit. The subject that a topic
// records does not count.
func (p *Partition) tooLarge(r *record.Record) bool {
	if len(r.Headers) > 0 {
		_, plain := jetstream.CutSubject(r)
		r = &plain
	}
	n := len(r.Key) + len(r.Value)
	for i := range r.Headers {
		n += len(r.Headers[i].Key) + len(r.Headers[i].Value)
	}
	return n > p.set.Load().MessageBytes
}

// groupKind has the properties that all requests of a group share.
type groupKind struct {
	whole       bool  // whole batches, and not single records
	conditional bool  // each record has conditions; set only if the group may be forwarded
	numbered    bool  // each request is one batch of an idempotent producer
	leaderOnly  bool  // see Batches
	fence       fence // of single records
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
