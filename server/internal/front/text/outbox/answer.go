package outbox

import (
	"slices"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

// Answer is the place of one request, or of a run of publishes, in the order of answers. It is the handle.Completion
// of the run.
type Answer struct {
	box *Outbox
	req Request // does not change while the answer is queued

	// Guarded by box.mu.
	place
	cost    int // bytes that this answer adds to held
	settled bool
	literal []byte  // the answer to a request other than a publish
	pieces  []Piece // batches that a FETCH returns, sent before literal
	outcome handle.Outcome

	// records counts the records of a run. It is closed if they have no outcome in time.
	records atomic.Int64
}

var (
	_ handle.EarlyObserver = (*Answer)(nil)
	_ handle.Carried       = (*Answer)(nil)
)

// Request describes a request whose answer is not known yet.
type Request struct {
	Partition *handle.Partition // gets the records of a publish; nil: not a publish
	Report    Report            // what the client learns of the outcome
	Verb      line.Verb
	Once      bool             // one answer for the whole run, as for PRODUCE
	Own       bool             // Options.Own gets the offsets
	IsCarried bool             // see handle.Carried
	Reply     []byte           // reply subject for a JetStream acknowledgement; empty: none
	Batch     *jetstream.Batch // that this publish commits; may be nil
	Link      handle.Link      // place in a chain of PRODUCEs
	Due       int64            // when waiting for the outcome ends, in the milliseconds of Expire; 0: never
	Memory    int              // bytes that the waiting request uses in addition to this
}

const (
	// answerBytes is roughly the memory of one answer or acknowledgement, without the data it points to.
	answerBytes = 256
	// Up to spareMax answers are kept for reuse, each with buffers of at most spareBytes.
	spareMax, spareBytes = 4 << 10, 128
	// recordsClosed is added to a run's count when it was answered without an outcome: no record joins it any more.
	recordsClosed = 1 << 40
)

// spares holds a few small answers for reuse.
type spares struct {
	first *Answer
	n     int
}

// Reserve queues a request that is answered later, with Resolved or Complete. It copies Reply.
func (b *Outbox) Reserve(r Request) *Answer {
	b.mu.Lock()
	defer b.mu.Unlock()
	a := b.pushLocked()
	r.Reply = append(a.req.Reply, r.Reply...)
	a.req = r
	a.records.Store(1)
	if len(r.Reply) > 0 {
		b.orderAck(a)
	}
	if r.Partition != nil {
		b.requestExpireLocked()
	}
	b.holdLocked(a)
	return a
}

func (b *Outbox) pushLocked() *Answer {
	a := b.spare.first
	if a == nil {
		a = &Answer{box: b}
	} else {
		b.spare = spares{a.next, b.spare.n - 1}
		*a = Answer{box: b, literal: a.literal[:0], req: Request{Reply: a.req.Reply[:0]}}
	}
	b.push(a)
	return a
}

// holdLocked adds the memory of a queued answer to held.
func (b *Outbox) holdLocked(a *Answer) {
	a.cost = answerBytes + len(a.req.Reply) + len(a.literal) + a.req.Memory
	b.held += a.cost
	b.countLocked()
}

// Answer queues a complete answer after those of earlier requests.
func (b *Outbox) Answer(encode func(dst []byte) []byte) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.sealed {
		return
	}
	if b.head == nil {
		b.buf = encode(b.buf)
		b.countLocked()
	} else {
		a := b.pushLocked()
		a.literal, a.settled = encode(a.literal), true
		b.holdLocked(a)
	}
	b.ready.Signal()
}

// Join adds a record to the run. It returns false if the run was already answered; the record then needs its own
// answer.
func (a *Answer) Join() bool {
	for {
		n := a.records.Load()
		if n >= recordsClosed {
			return false
		}
		if a.records.CompareAndSwap(n, n+1) {
			return true
		}
	}
}

// OffsetsAssigned passes the offsets of the connection's own records on, see Options.Own.
func (a *Answer) OffsetsAssigned(base record.Offset, n int32) {
	if a.req.Own {
		a.box.opt.Own(a.req.Partition, base, n)
	}
}

// WantsOffsets implements handle.EarlyObserver.
func (a *Answer) WantsOffsets() bool { return a.req.Own }

// IsCarried implements handle.Carried.
func (a *Answer) IsCarried() bool { return a.req.IsCarried }

// Resolved sets the outcome of a run of publishes. It answers a connection's only request itself, because waking the writer
// takes longer than that.
func (a *Answer) Resolved(o handle.Outcome) {
	b := a.box
	b.mu.Lock()
	defer b.mu.Unlock()
	if a.records.Load() >= recordsClosed {
		return // it was answered as timed out
	}
	a.outcome = o
	if o.Err == nil && !a.req.Link.Holds() {
		a.closeLocked() // an earlier request of the chain has timed out, although both were written
	}
	isDue := b.settleLocked(a)
	if o.Err == nil && !o.IsShared && b.queue == 1 && b.isIdleLocked() {
		b.answerNowLocked()
	} else if isDue {
		b.ready.Signal()
	}
}

// TimeOut answers a publish that has no outcome yet. Its records may still be written.
func (a *Answer) TimeOut() {
	a.box.mu.Lock()
	defer a.box.mu.Unlock()
	if a.records.Load() < recordsClosed { // Expire may have come first
		a.timeOutLocked()
	}
}

func (a *Answer) timeOutLocked() {
	a.closeLocked()
	if a.req.Link.IsRefused() {
		a.outcome.Err = handle.Broken(a.req.Partition.Address())
	}
	if a.box.settleLocked(a) {
		a.box.ready.Signal()
	}
}

// closeLocked makes TIMEOUT the outcome of a run.
func (a *Answer) closeLocked() {
	a.req.Link.Break() // break the chain before the client gets the error, so that no later publish of the chain is acknowledged
	n := a.records.Add(recordsClosed) - recordsClosed
	a.outcome = handle.Outcome{N: int(n), Err: request.NoOutcome(a.req.Partition.Address())}
}

// requestExpireLocked calls Options.NeedsExpire, unless the last request is still open.
func (b *Outbox) requestExpireLocked() {
	if !b.isExpiring && !b.dead && b.opt.NeedsExpire != nil {
		b.isExpiring = true
		b.opt.NeedsExpire()
	}
}

// Expire answers the publishes that are due at nowMS and have no outcome. It also removes the finished publishes after a
// stalled one. While publishes have no outcome, it asks for another call.
func (b *Outbox) Expire(nowMS int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.isExpiring = false
	b.expireUnansweredLocked(nowMS)
	if b.unanswered.open > 0 {
		b.requestExpireLocked()
	}
	b.sweepLocked()
	for a := b.head; a != nil; a = a.next {
		if a.settled || a.req.Partition == nil {
			continue
		}
		b.requestExpireLocked()
		if a.req.Due != 0 && nowMS >= a.req.Due {
			a.timeOutLocked()
		}
	}
}

// reuseLocked keeps an answer for the next request, unless its outcome may still arrive.
func (b *Outbox) reuseLocked(a *Answer) {
	if a.records.Load() >= recordsClosed || b.spare.n == spareMax {
		return
	}
	a.req.Partition, a.outcome.Err = nil, nil
	if cap(a.literal) > spareBytes {
		a.literal = nil
	}
	if cap(a.req.Reply) > spareBytes {
		a.req.Reply = nil
	}
	a.next = b.spare.first
	b.spare = spares{a, b.spare.n + 1}
}

// Ack is the outcome of a publish, due on a reply subject.
type Ack struct {
	Reply     []byte
	Topic     string
	Partition partition.ID
	Outcome   handle.Outcome
	Batch     *jetstream.Batch // may be nil
}

// acknowledgements are on their way to their reply subjects.
type acknowledgements struct {
	due          []Ack
	spare        []Ack // empty
	isPublishing bool  // Options.Acknowledge is running
}

// queueAckLocked queues the acknowledgement of a settled publish for the writer and reuses earlier buffers.
func (b *Outbox) queueAckLocked(a *Answer) {
	n := len(b.acks.due)
	b.acks.due = slices.Grow(b.acks.due, 1)[:n+1]
	k := &b.acks.due[n]
	k.Reply, a.req.Reply = a.req.Reply, k.Reply[:0]
	k.Topic, k.Partition, k.Outcome = a.req.Partition.Name.Topic, a.req.Partition.Name.ID, a.outcome
	k.Batch = a.req.Batch
	b.held += k.bytes()
}

// bytes is the memory of a queued acknowledgement.
func (a *Ack) bytes() int { return answerBytes + len(a.Reply) }

// acksDueLocked reports whether acknowledgements wait, and no goroutine publishes earlier ones.
func (b *Outbox) acksDueLocked() bool {
	return len(b.acks.due) > 0 && !b.sealed && !b.acks.isPublishing
}

// acknowledgeLocked publishes the acknowledgements that are due. It releases the lock meanwhile.
func (b *Outbox) acknowledgeLocked() {
	acks := b.acks.due
	b.acks = acknowledgements{due: b.acks.spare, isPublishing: true}
	b.mu.Unlock()
	b.opt.Acknowledge(acks)
	b.mu.Lock()
	b.acks.isPublishing = false
	for i := range acks {
		b.held -= acks[i].bytes()
		acks[i].Outcome.Err = nil
		if cap(acks[i].Reply) > spareBytes {
			acks[i].Reply = nil
		}
	}
	b.countLocked()
	b.freeLocked()
	if cap(acks) <= spareMax {
		b.acks.spare = acks[:0]
	}
}

// Unanswered is a publish that gets no answer, as PRODUCE with acks=0. Requests that read wait for its outcome.
type Unanswered struct {
	box   *Outbox
	round uint64
}

// unanswered counts the Unanswered publishes without an outcome.
type unanswered struct {
	open  int
	due   int64  // when waiting for the last of them ends, in milliseconds since the epoch; 0: never
	round uint64 // counts how often that has happened
}

// StartUnanswered counts a publish without an answer until Done or, if due is not 0, until that time in milliseconds
// since the epoch.
func (b *Outbox) StartUnanswered(due int64) Unanswered {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.unanswered.open++
	b.unanswered.due = max(b.unanswered.due, due)
	b.requestExpireLocked()
	return Unanswered{b, b.unanswered.round}
}

// Done reports that the publish has its outcome.
func (u Unanswered) Done() {
	b := u.box
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.unanswered.round != u.round {
		return
	}
	if b.unanswered.open--; b.unanswered.open == 0 {
		b.freeLocked()
	}
}

// expireUnansweredLocked stops waiting for outcomes that are late.
func (b *Outbox) expireUnansweredLocked(nowMS int64) {
	if u := &b.unanswered; u.open > 0 && u.due > 0 && nowMS >= u.due {
		*u = unanswered{round: u.round + 1}
		b.freeLocked()
	}
}
