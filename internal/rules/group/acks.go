package group

import (
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Ack reports that a record is done. It returns false if it was done before.
func (r *Records) Ack(off record.Offset) bool {
	if r.State(off) == Done {
		return false
	}
	r.finish(off)
	return true
}

// AckRange reports that all records of a range are done. It is faster than many calls of Ack.
func (r *Records) AckRange(one Range) {
	for off := one.From; off < one.To; off++ {
		r.close(off)
	}
	r.finishRange(one)
}

// AckBelow reports that the delivered records below end are done, and returns whether there were any. With all, so are
// those that were not delivered, because that happened before r was created.
func (r *Records) AckBelow(end record.Offset, all bool) (changed bool) {
	ack := func(off record.Offset) {
		_, copied := r.copies[off]
		if o, ok := r.open.get(off); ok && off < end && (o.attempts > 0 || all && !copied) {
			r.finish(off)
			changed = true
		}
	}
	if int(end-r.position) <= r.open.count {
		for off := r.position; off < end; off++ {
			ack(off)
		}
	} else {
		for _, off := range r.open.offsets() {
			ack(off)
		}
	}
	if all && end > r.Next() {
		r.Pass(end, false)
		return true
	}
	return changed
}

// Nak makes a record available again after delay. It returns false if the record is not in flight with this attempt.
func (r *Records) Nak(now time.Time, off record.Offset, attempt int, delay time.Duration) bool {
	o, ok := r.delivery(off, attempt)
	if !ok {
		return false
	}
	o.suspicion = Unsuspected
	o.doubtful = false
	r.open.set(off, o)
	r.again(now, off, delay, "the last member refused it (-NAK)")
	return true
}

// IsInFlight reports whether a record is in flight with this attempt.
func (r *Records) IsInFlight(off record.Offset, attempt int) bool {
	_, ok := r.delivery(off, attempt)
	return ok
}

// Rewind makes all records in flight available again from an offset on.
func (r *Records) Rewind(now time.Time, from record.Offset) {
	for _, off := range r.open.inFlightOffsets() {
		if off >= from && r.State(off) == InFlight {
			r.again(now, off, 0, "")
		}
	}
}

// Extend reports that a member still works on a record, which starts the time for the acknowledgement again.
func (r *Records) Extend(now time.Time, off record.Offset, attempt int) bool {
	o, ok := r.delivery(off, attempt)
	if !ok {
		return false
	}
	o.due = r.expect(now.Add(r.rules.wait(attempt)))
	r.open.set(off, o)
	if o.isStored {
		r.retried = append(r.retried, off)
	}
	if l := r.members.load(o.consumer); l != nil {
		l.activeAt = r.members.timeline.nanos(now)
		l.holdUntil = max(l.holdUntil, r.members.timeline.nanos(now.Add(l.hold)))
	}
	return true
}

// Terminate gives a record up at the request of a member.
func (r *Records) Terminate(off record.Offset, attempt int, cause string) bool {
	o, ok := r.delivery(off, attempt)
	if !ok {
		return false
	}
	r.fail(off, o, cause)
	return true
}

// TerminateWaiting works like Terminate for a record that waits for its next delivery.
func (r *Records) TerminateWaiting(off record.Offset, cause string) bool {
	o, _ := r.open.get(off)
	if o.attempts == 0 || o.state == InFlight || o.state == Reserved {
		return false
	}
	r.unready(off)
	r.fail(off, o, cause)
	return true
}

// IsGivenUp reports whether a record is given up, and is not done yet.
func (r *Records) IsGivenUp(off record.Offset) bool {
	o, _ := r.open.get(off)
	return o.state == InFlight && o.consumer == 0
}

// delivery returns a record that is in flight with this attempt.
func (r *Records) delivery(off record.Offset, attempt int) (openRecord, bool) {
	o, _ := r.open.get(off)
	return o, o.state == InFlight && o.consumer != 0 && o.attempts == attempt
}

// Tick makes the records available again whose acknowledgement or delay is due.
func (r *Records) Tick(now time.Time) {
	if r.due.IsZero() || now.Before(r.due) {
		return
	}
	r.due = time.Time{}
	nanos := r.members.timeline.nanos(now)
	for _, off := range r.open.find(func(s summary) bool { return s.due <= nanos }) {
		o, _ := r.open.get(off)
		if o.state != Delayed {
			r.expire(now, off, o)
			continue
		}
		o.state = Available
		o.due = 0
		r.open.set(off, o)
		r.offer(off)
	}
	if next := r.open.summarize().due; next != emptySummary.due {
		r.expect(r.members.timeline.timeAt(next))
	}
}

// Deadline returns when Tick is needed next, or the zero time. It may be too early.
func (r *Records) Deadline() time.Time { return r.due }

// Leave makes the records available again that a member has in flight. Without explicit acknowledgements these were not
// sent, so their delivery does not count.
func (r *Records) Leave(now time.Time, member Consumer) {
	for _, off := range r.open.inFlightOffsets() {
		o, _ := r.open.get(off)
		if o.consumer != member {
			continue
		}
		if !r.rules.Explicit {
			o.attempts--
			r.open.set(off, o)
		}
		r.again(now, off, 0, "the member that had it has gone")
	}
}

// TakeFailures returns the records that were given up since the last call. Each stays in flight until Ack.
func (r *Records) TakeFailures() []Failure {
	failures := r.failures
	r.failures = nil
	return failures
}

// again delivers a record again after delay, or gives it up.
func (r *Records) again(now time.Time, off record.Offset, delay time.Duration, cause string) {
	o, _ := r.open.get(off)
	if r.rules.DeliverMax > 0 && o.attempts >= r.rules.DeliverMax && !o.doubtful {
		r.fail(off, o, cause)
		return
	}
	r.members.Move(o.consumer, -1)
	if r.rules.Explicit {
		r.retried = append(r.retried, off)
	}
	o.state = Available
	o.consumer = 0
	o.due = 0
	if delay > 0 {
		o.state = Delayed
		o.due = r.expect(now.Add(min(delay, Forever)))
	}
	r.open.set(off, o)
	if delay <= 0 {
		r.offer(off)
	}
}

func (r *Records) fail(off record.Offset, o openRecord, cause string) {
	r.members.Move(o.consumer, -1)
	o.state = InFlight
	o.consumer = 0
	o.due = 0
	o.isPrepared = false
	r.open.set(off, o)
	if o.isJetStream {
		r.retried = append(r.retried, off)
	}
	r.failures = append(r.failures, Failure{off, o.attempts, cause})
}

// expect makes Deadline return t or an earlier time, and returns t in nanoseconds.
func (r *Records) expect(t time.Time) int64 {
	if r.due.IsZero() || t.Before(r.due) {
		r.due = t
	}
	return r.members.timeline.nanos(t)
}
