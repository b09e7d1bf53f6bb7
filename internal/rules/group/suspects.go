package group

import (
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// When a paced member dies or hangs with several records in flight, it is unknown which of them has failed. So none is
// given up. They become suspects, and each is delivered to a member that has no other record to process.

// Suspicion is the evidence that a record makes members fail. The values are stored.
type Suspicion uint8

// The levels of suspicion.
const (
	Unsuspected Suspicion = iota
	Suspect               // it was in flight when a member failed
	SoleSuspect           // it was the only record in flight when a connection ended
)

// isolation keeps suspects apart from the other records of a member.
type isolation struct {
	trial   int64 // number of the newest delivery of a suspect
	doubted int64 // deliveries up to this number were in flight when another one timed out
	stalled bool  // a delivery has timed out since the member's last report
	// graceUntil is when a stalled member is trusted again after it has caused a record to be given up; 0: it has not.
	graceUntil int64

	// The member may have skipped its last record, as with backoff. So it gets another one at holdUntil, although it
	// should have none. That pause doubles each time, so that a slow member runs out of records.
	hold      time.Duration
	holdUntil int64
}

// The bounds of isolation.hold.
const (
	holdMin = 5 * time.Second
	holdMax = 24 * time.Hour
)

// A member that hangs looks like one that skips all records. It gets graceWaits times the time for an acknowledgement to
// recover or be replaced, but at most graceMax. Waiting for ever would keep a series of bad records from being given up.
const (
	graceWaits = 10
	graceMax   = 10 * time.Minute
)

// isolate notes the next delivery to a member. hold is how long a suspect stays alone; 0: the record is none.
func (c *Consumers) isolate(l *consumerLoad, now int64, hold time.Duration) {
	switch {
	case hold > 0:
		l.trial = l.sent + 1
		l.hold = hold
	case c.isReserved(l):
		l.hold = min(2*l.hold, holdMax)
	default:
		l.hold = holdMin
	}
	l.holdUntil = now + int64(l.hold)
}

// isReserved reports whether a member processes a suspect, or has to finish its records to get one.
func (c *Consumers) isReserved(l *consumerLoad) bool {
	return c.Isolating && c.isTrusted(l) || l.trial > max(l.reached, l.doubted) && l.inFlight > 0
}

// isTrusted reports whether a timeout at a member is evidence against the record. A member that hangs would otherwise
// use up the deliveries of records that others can process.
func (c *Consumers) isTrusted(l *consumerLoad) bool {
	return !l.stalled || c.stalled == len(c.all) && c.now >= l.graceUntil
}

func (c *Consumers) setStalled(l *consumerLoad, stalled bool) {
	switch {
	case stalled && !l.stalled:
		c.stalled++
	case !stalled && l.stalled:
		c.stalled--
		l.graceUntil = 0
	}
	l.stalled = stalled
}

// allows reports whether a paced member can get a record that is no suspect.
func (c *Consumers) allows(l *consumerLoad) bool {
	ahead := l.ahead()
	switch {
	case c.isReserved(l):
		return ahead > 0 && ahead < l.limit && c.now >= l.holdUntil
	case !c.isTrusted(l):
		return ahead < limitMin
	}
	return ahead < l.limit
}

// ChooseAlone returns a member that can get a suspect.
func (c *Consumers) ChooseAlone(at Partition) (id Consumer, ok bool) {
	window := c.Window()
	for i := range c.all {
		if l := &c.all[i]; !l.blocked && l.inFlight < window && l.awaits(at) && (!l.paced || l.ahead() == 0 && c.isTrusted(l)) {
			return l.id, true
		}
	}
	return 0, false
}

// isSuspect reports whether a record is delivered alone. That is only needed if records can be given up.
func (r *Records) isSuspect(o *openRecord) bool {
	return o.suspicion != Unsuspected && r.rules.DeliverMax > 0
}

// IsSuspect reports whether an open record needs a member from Consumers.ChooseAlone.
func (r *Records) IsSuspect(off record.Offset) bool {
	o, _ := r.open.get(off)
	return r.isSuspect(&o)
}

// HasSuspects reports whether suspects wait for a member.
func (r *Records) HasSuspects() bool { return len(r.suspects) > 0 }

// holdFor returns how long a record that is being delivered stays the only one of its member.
func (r *Records) holdFor(o *openRecord) time.Duration {
	switch {
	case !r.isSuspect(o):
		return 0
	case o.attempts >= r.rules.DeliverMax: // only a failure without other records ends its deliveries
		return min(max(r.rules.AckWait, holdMin), Forever)
	}
	return holdMin
}

// expire handles a record whose acknowledgement is due.
func (r *Records) expire(now time.Time, off record.Offset, o openRecord) {
	switch l := r.members.load(o.consumer); {
	case l == nil || !l.paced:
	case o.sequence < l.reached: // the member has skipped it
		o.suspicion = Unsuspected
	case l.finishedAt+int64(r.rules.wait(o.attempts)) > r.members.timeline.nanos(now): // it was waiting for an earlier record
		o.due = r.expect(r.members.timeline.timeAt(l.finishedAt).Add(r.rules.wait(o.attempts)))
		r.open.set(off, o)
		return
	default:
		only := o.sequence == l.sent && o.sequence == max(l.reached, l.doubted)+1
		if o.sequence <= l.doubted || !only && o.sequence != l.trial || !r.members.isTrusted(l) {
			o.doubtful = true
			o.suspicion = max(o.suspicion, Suspect)
		} else if r.rules.DeliverMax > 0 && o.attempts >= r.rules.DeliverMax && l.graceUntil == 0 {
			l.graceUntil = r.members.timeline.nanos(now.Add(graceWaits * min(r.rules.wait(o.attempts), graceMax/graceWaits)))
		}
		l.doubted = l.sent
		r.members.setStalled(l, true)
	}
	r.open.set(off, o)
	r.again(now, off, 0, "no acknowledgement came in time")
}

// Blame decides which records of a paced member may be given up if they stay unacknowledged. Call it for all partitions
// before the member is removed. With innocent, the membership ends for a reason that no record has caused.
func (r *Records) Blame(member Consumer, innocent bool) {
	l := r.members.load(member)
	if l == nil || !l.paced || l.inFlight == 0 {
		return
	}
	for _, off := range r.open.inFlightOffsets() {
		o, _ := r.open.get(off)
		switch {
		case o.consumer != member:
			continue
		case innocent:
			o.doubtful = true
		case l.inFlight > 1:
			o.doubtful = true
			o.suspicion = max(o.suspicion, Suspect)
		default: // a member that stops after its last acknowledgement does not look at the next record
			o.doubtful = l.reached > 0 && o.suspicion != SoleSuspect
			o.suspicion = SoleSuspect
		}
		r.open.set(off, o)
	}
}

// Recall takes back the records of a member that were delivered when Consumers.Deliveries was above seen, because its
// application has not seen them. These deliveries do not count.
func (r *Records) Recall(now time.Time, member Consumer, seen uint64) {
	for _, off := range r.open.inFlightOffsets() {
		if o, _ := r.open.get(off); o.consumer == member && o.number > seen {
			o.attempts--
			o.doubtful = true
			r.open.set(off, o)
			r.again(now, off, 0, "")
		}
	}
}
