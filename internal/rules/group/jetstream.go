package group

import (
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// A delivery to a JetStream client belongs to no connection. It keeps its deadline across a planned stop and follows changes
// of the rules, and it counts for DeliverMax whatever has happened to it. So the last delivery of a record is prepared:
// the caller stores it as if it had been made, and only then sends it.

// Phase is the stored state of a record whose newest delivery went to a JetStream client. The values are stored.
type Phase uint8

// The phases.
const (
	NoPhase      Phase = iota // the newest delivery went to another kind of member
	PhaseWaiting              // the record waits for its next delivery
	PhaseWorking              // the record is in flight
	PhaseGivenUp              // the record waits until its dead letter is stored
)

// formerMember holds the records that were in flight when a Records was created.
const formerMember Consumer = -1

// CauseStored is the cause of a Failure that had been reported before a Records was created.
const CauseStored = "it was given up before a restart or failover"

// AddJetStream adds the member that serves JetStream's clients.
func (c *Consumers) AddJetStream(id Consumer) {
	c.Add(id)
	c.load(id).isJetStream = true
}

// IsJetStream reports whether a member was added with AddJetStream.
func (c *Consumers) IsJetStream(id Consumer) bool {
	l := c.load(id)
	return l != nil && l.isJetStream
}

// Room returns how many more records a member that is not paced can get.
func (c *Consumers) Room(id Consumer) int {
	l := c.load(id)
	if c.Short {
		return min(c.Window(), l.window) - l.inFlight
	}
	return c.Window() - l.inFlight
}

// isExhausted reports whether a record has had its last delivery to a JetStream client.
func (r *Records) isExhausted(o *openRecord) bool {
	return o.isJetStream && r.rules.DeliverMax > 0 && o.attempts >= r.rules.DeliverMax
}

// NeedsPreparing reports whether the next delivery of a record is the last one, and is not stored yet.
func (r *Records) NeedsPreparing(off record.Offset) bool {
	if r.rules.DeliverMax == 0 {
		return false
	}
	o, _ := r.open.get(off)
	return o.attempts+1 >= r.rules.DeliverMax && !o.isPrepared
}

// Prepare makes Retried report the next delivery of an available record. Again leaves the record out until OfferPrepared
// or Withdraw.
func (r *Records) Prepare(now time.Time, off record.Offset) {
	r.unready(off)
	o, _ := r.open.get(off)
	o.isPrepared = true
	o.due = r.members.timeline.nanos(now.Add(r.rules.wait(o.attempts + 1)))
	r.open.set(off, o)
	r.retried = append(r.retried, off)
	r.prepared = append(r.prepared, off)
}

// OfferPrepared reports that the prepared deliveries are stored.
func (r *Records) OfferPrepared() {
	r.prepared = slices.DeleteFunc(r.prepared, func(off record.Offset) bool {
		o, _ := r.open.get(off)
		return !o.isPrepared
	})
	for _, off := range r.prepared {
		r.offer(off)
	}
}

// Withdraw takes back the prepared deliveries that were not made, and reports whether there were any. Records that have
// been delivered before become available after delay.
func (r *Records) Withdraw(now time.Time, delay time.Duration) (changed bool) {
	for _, off := range r.prepared {
		o, _ := r.open.get(off)
		if !o.isPrepared {
			continue
		}
		changed = true
		r.unready(off)
		o.isPrepared = false
		o.due = 0
		if delay > 0 && o.attempts > 0 {
			o.state = Delayed
			o.due = r.expect(now.Add(delay))
		}
		r.open.set(off, o)
		r.retried = append(r.retried, off)
		r.offer(off)
	}
	r.prepared = r.prepared[:0]
	return changed
}

// IsResumed reports whether a record is in flight with a delivery from before r was created.
func (r *Records) IsResumed(off record.Offset) bool {
	o, _ := r.open.get(off)
	return o.state == InFlight && o.isJetStream && o.number == 0
}

// Recover puts a record in flight whose delivery a crash has kept from being stored, because its JetStream client has
// reported on it. It has no effect if the record has been delivered since.
func (r *Records) Recover(now time.Time, off record.Offset, attempt int) {
	o, _ := r.open.get(off)
	isWaiting := r.State(off) == Available || r.State(off) == Delayed
	_, isRedriven := r.copies[off]
	hasMovedOn := isRedriven || r.reserved[off] != 0 || o.isPrepared || o.number != 0 || o.attempts >= attempt
	if !isWaiting || hasMovedOn || r.rules.KeyOrder {
		return
	}
	r.unready(off)
	delete(r.earlier, off)
	r.reach(off)
	r.restore(off, Retry{Attempts: attempt, Until: now.Add(r.rules.wait(attempt)), Phase: PhaseWorking}, 0)
	r.retried = append(r.retried, off)
}

// followRules moves the deadlines of JetStream's deliveries after a change of the rules.
func (r *Records) followRules(before Rules) {
	for _, off := range r.open.offsets() {
		o, _ := r.open.get(off)
		if !o.isJetStream || o.state != InFlight || o.consumer == 0 {
			continue
		}
		o.due = r.expect(r.members.timeline.timeAt(o.due).Add(r.rules.wait(o.attempts) - before.wait(o.attempts)))
		o.isStored = o.isStored || r.isExhausted(&o)
		if o.isStored {
			r.retried = append(r.retried, off)
		}
		r.open.set(off, o)
	}
}
