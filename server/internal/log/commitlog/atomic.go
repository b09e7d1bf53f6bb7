package commitlog

import (
	"github.com/trunkline-mq/trunkline/internal/rules/msgid"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// AtomicBytesMax returns the largest size of an atomic batch: that of a write group, or of the topic's largest record.
func (p *Partition) AtomicBytesMax() int { return max(groupBytesMax, p.cfg.settings().MessageBytes) }

// CheckRecord returns why the topic's settings refuse a record, or nil.
func (p *Partition) CheckRecord(r *record.Record) *errcode.Error { return p.queue.checkRecord(r, nil) }

// PublishAtomic is PublishIf for records that are written together or not at all. It takes one record for each element
// of conditions, also if it fails. Their ids must differ, and they must have no LastID.
//
// Each record has its own completion, so they are forwarded and sent again like other records with conditions.
func (p *Partition) PublishAtomic(stop <-chan struct{}, records *record.Iterator,
	conditions []Conditions, completionOf func(i int) Completion) (err *errcode.Error) {
	again := *records
	var r record.Record
	bound := 0
	for i := range conditions {
		if _, ok := records.Next(&r); !ok {
			return errcode.New(errcode.BadBatch, "the atomic batch has fewer records than conditions", "send it again")
		}
		bound += record.EncodedBound(&r)
		if err == nil {
			err = p.CheckRecord(&r)
		}
		if err == nil {
			err = p.prepareChecks(stop, &r, &conditions[i])
		}
	}
	if err != nil {
		return err
	}
	conditions[0].Atomic = uint16(len(conditions))
	q := &p.queue
	last := completionOf(len(conditions) - 1)
	fence := fenceOf(last)
	// Records that were staged before the stream allowed schedules cannot have their headers.
	checked := conditions[len(conditions)-1].SchedulesChecked
	return q.offer(stop, last, bound, func() bool {
		g := q.groupLocked(groupKind{conditional: q.route.Load().remote != nil, fence: fence, schedulesChecked: checked}, bound)
		if g == nil {
			return false
		}
		for i := range conditions {
			again.Next(&r)
			q.beginRunLocked(g, &r, &conditions[i], waiter{completion: completionOf(i), n: 1, fence: fence})
		}
		return true
	})
}

// checkAtomic is checkUnit for an atomic batch. The first record that fails decides the outcome of all.
func (k *checker) checkAtomic(batch []conditional, base record.Offset) (o *Outcome, waits bool) {
	k.stream.save()
	for i := range batch {
		off := base + record.Offset(i)
		k.stream.seek(&batch[i], off) // also after a failure, or the next seek would accept the remaining records
		if o == nil {
			o, waits = k.checkPart(&batch[i], off)
		}
		if o == nil {
			k.stream.accept(off)
		}
	}
	if o == nil {
		return nil, false
	}
	k.stream.undo()
	o.Base = min(o.Base, base-1) // the outcome cannot wait for records of the batch
	return o, waits && o.Base >= 0
}

// checkPart is check for a record of an atomic batch. There a duplicate is an error, and precedes the expectations.
func (k *checker) checkPart(c *conditional, off record.Offset) (_ *Outcome, waits bool) {
	if k.ids != nil && c.ID != (msgid.ID{}) {
		if original, ok := k.ids.Find(c.ID, k.now); ok {
			return &Outcome{N: 1, Base: original, Err: jetstream.DuplicateInBatch()}, true
		}
	}
	if isFirst := c.Atomic > 0; !isFirst && c.Next == off {
		return &Outcome{N: 1, Err: jetstream.LateExpectation()}, false
	}
	return k.check(c, off)
}
