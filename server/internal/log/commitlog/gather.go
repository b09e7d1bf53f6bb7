package commitlog

import (
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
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
// called at most once for a record, before Resolved, and must not block. It is not called if no record was written.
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
	IsShared   bool  // other runs get their outcomes next, so the Completion should leave its work to another goroutine
	Err        *errcode.Error
}

// Extend adds a copy of r to the newest run of the pending write group, if that run belongs to completion and there is
// room. Otherwise it returns false, and the caller starts a new run with Publish.
func (p *Partition) Extend(r *record.Record, completion Completion) bool {
	if s := p.cfg.settings(); s.tooLarge(r) || s.lacksKey(r) || s.mayRefuse() {
		return false
	}
	return p.queue.extend(r, completion)
}

// Publish adds a copy of r as the first record of a new run. It waits for room until the publish timeout has passed or
// stop is closed. If it returns nil, completion will be called. If it returns an error, completion is not called, and r
// is certainly not written.
func (p *Partition) Publish(stop <-chan struct{}, r *record.Record, completion Completion) *errcode.Error {
	return p.queue.addRecord(stop, r, nil, completion)
}

// Batches are whole batches from a client. A batch with a sequence number must be the only one. A transactional
// batch has its txn.Serial as its base offset.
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
	// Urgent: see logio.WriteGroup. It applies only to a log without other replicas. Markers are always urgent.
	Urgent bool
	// SchedulesChecked is set if the client's broker has applied the rules of a stream with schedules to the records.
	SchedulesChecked bool
	// RollupDenied is set if a header is data for the client's broker, and would be a rollup that the client may not cause.
	RollupDenied bool
}

// Produce adds b. It waits, fails and calls completion as Publish does. In every case it finally calls b's owner. If b
// is not written, it breaks b's link.
func (p *Partition) Produce(stop <-chan struct{}, b Batches, completion Completion) *errcode.Error {
	kept, err := p.queue.addBatches(stop, &b, completion)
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
	added, kept := p.queue.tryAddBatches(&b, completion)
	if added && b.Owner != nil && !kept {
		b.Owner.Free()
	}
	return added
}
