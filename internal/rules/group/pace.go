package group

import (
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// pace is what Consumers knows of a member's progress. Deliveries to the member are numbered from 1. Times are in
// nanoseconds since the epoch.
type pace struct {
	paced bool // the member receives records without requesting them, so they may wait in its buffer

	sent       int64 // number of the newest delivery
	reached    int64 // highest number of a delivery that the member has reported as finished
	finishedAt int64 // when reached was set
	activeAt   int64 // when it last reported something, had no records, or got a larger limit

	limit    int   // deliveries after reached that may be in flight
	finished int   // records that it has finished in the present period
	periodAt int64 // start of that period
	fastest  int64 // shortest time from a delivery to its report; 0: unknown

	isolation
}

const (
	// limitStart is the limit of a member whose speed is unknown. It allows small batches.
	limitStart = 16
	// limitMin is added to the records that a member finishes in one period.
	limitMin = 4
	// limitMax ends the growth of the limit of a member without reports.
	limitMax = 100_000
	// periodMin is the time for which a member gets records in advance. A period also includes twice the time for one
	// record, so that the limit grows as long as a member processes its records concurrently.
	periodMin = 500 * time.Millisecond
	// batchWait is the time after which a full member without any report gets twice as many records. It may collect a
	// batch before it acknowledges them.
	batchWait = 2 * time.Second
)

// AddPaced adds a member that receives records without requesting them, and acknowledges each. It gets about as many as
// it finishes in a second, and suspects one at a time. The caller must use Tick and Records.Reach.
func (c *Consumers) AddPaced(id Consumer) {
	c.Add(id)
	l := c.load(id)
	l.paced = true
	l.limit = limitStart
}

// load returns a member, or nil. The result is valid until a member is added or removed.
func (c *Consumers) load(id Consumer) *consumerLoad {
	if i, found := c.find(id); found {
		return &c.all[i]
	}
	return nil
}

// ahead returns how many records a member has in flight that were sent after the last one that it has finished.
func (l *consumerLoad) ahead() int { return min(l.inFlight, int(l.sent-l.reached)) }

// Deliveries returns the number of deliveries to all members.
func (c *Consumers) Deliveries() uint64 { return c.deliveries }

// FinishedAt returns when a member last finished a record, or the zero time.
func (c *Consumers) FinishedAt(id Consumer) time.Time {
	if l := c.load(id); l != nil && l.finishedAt != 0 {
		return c.timeline.timeAt(l.finishedAt)
	}
	return time.Time{}
}

// noteDelivery counts a record that is sent to a member, and numbers the delivery. hold is as in isolate.
func (c *Consumers) noteDelivery(now int64, o *openRecord, hold time.Duration) {
	c.deliveries++
	o.number = c.deliveries
	l := c.load(o.consumer)
	if l == nil {
		return
	}
	o.isJetStream = l.isJetStream
	if l.ahead() == 0 {
		l.activeAt = now
	}
	if l.paced {
		c.isolate(l, now, hold)
	}
	l.inFlight++
	l.sent++
	o.sequence = l.sent
}

// Reach reports that a member has finished a delivery, in whatever way. Call it before Ack, Nak or Terminate.
func (r *Records) Reach(now time.Time, off record.Offset, attempt int) {
	o, ok := r.delivery(off, attempt)
	if !ok {
		return
	}
	l := r.members.load(o.consumer)
	if l == nil {
		return
	}
	l.activeAt = r.members.timeline.nanos(now)
	if o.sequence > l.reached {
		l.reached = o.sequence
		l.finishedAt = l.activeAt
	}
	if took := max(l.activeAt-(o.due-int64(r.rules.wait(attempt))), 1); l.fastest == 0 || took < l.fastest {
		l.fastest = took
	}
	l.finished++
	l.limit = max(l.limit, limitMin+l.finished)
	r.members.setStalled(l, false)
}

// IsSettled reports whether Tick would change no limit while no record is delivered or finished.
func (c *Consumers) IsSettled() bool {
	for i := range c.all {
		if l := &c.all[i]; l.paced && (l.ahead() > 0 || l.finished > 0 || l.limit > limitStart || l.fastest > 0) {
			return false
		}
	}
	return true
}

// Tick adapts the limits of paced members to their speed. Call it about once a second.
func (c *Consumers) Tick(at time.Time) {
	now := c.timeline.nanos(at)
	c.now = now
	for i := range c.all {
		switch l := &c.all[i]; {
		case !l.paced || now-l.periodAt < int64(periodMin)+2*l.fastest:
		case l.finished > 0:
			l.limit = limitMin + l.finished
			l.finished = 0
			l.periodAt = now
		case l.ahead() == 0: // its next records may take longer than the last ones
			l.limit = min(l.limit, limitStart)
			l.fastest = 0
			l.periodAt = now
		case l.ahead() >= l.limit && now-l.activeAt >= int64(batchWait)+2*l.fastest:
			l.limit = min(2*l.limit, limitMax)
			l.activeAt = now
		}
	}
}
