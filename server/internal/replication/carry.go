package replication

import (
	"github.com/trunkline-mq/trunkline/server/internal/peer"
)

// inbox receives the answers to requests, of which one is pending at a time.
type inbox struct {
	driver  *driver
	answers chan answer // for driver.run
	deliver peer.Answer
}

func newInbox(d *driver) *inbox {
	in := &inbox{driver: d, answers: make(chan answer, 1)}
	in.deliver = in.receive
	return in
}

// receive lets the connection's reader append lone records itself, because waking driver.run takes longer than that.
func (in *inbox) receive(m peer.Message, err error) {
	switch {
	case m.Kind == peer.KindInterim:
		m.Reject(errCodec)
	case m.IsLone() && hasRecords(m.Body) && in.driver.part.served.IsQuick():
		m.Carry(&carriedAnswer{in, answer{m, nil}})
	default:
		in.answers <- answer{m, err}
	}
}

type carriedAnswer struct {
	inbox  *inbox
	answer answer
}

// Carry makes one round of driver.run, if that waits for this answer and has nothing else to do.
func (c *carriedAnswer) Carry() {
	d := c.inbox.driver
	if !d.turn.TryLock() {
		c.inbox.answers <- c.answer
		return
	}
	defer d.turn.Unlock()
	f := &d.following
	isCurrent := f.answer == c.inbox.answers && d.assignment == d.part.assignment.Load() && d.mayContinue()
	if !isCurrent || !d.beginCarry() {
		c.inbox.answers <- c.answer
		return
	}
	retry := f.retry
	d.carryErr = d.receive(c.answer)
	if d.carryErr == nil {
		d.carryErr = d.catchUp()
	}
	hasEffects := d.endCarry()
	if hasEffects || d.carryErr != nil || f.answer != c.inbox.answers || f.retry != retry {
		d.part.wake.Raise()
	}
}

// beginCarry keeps effects from waking run. It fails if some are queued, because they come before an answer.
func (d *driver) beginCarry() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.isCarried = len(d.effects) == 0
	return d.isCarried
}

func (d *driver) endCarry() (hasEffects bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.isCarried = false
	return len(d.effects) > 0
}
