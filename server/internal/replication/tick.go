package replication

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// A partition gets ticks only while time can change something for it. Otherwise it rests, until its state machine gets an
// event, a connection to another broker ends, or a poll finds a change that nothing reports.

const (
	// tickMax is the longest time between two ticks. Idle followers get a new high watermark with the next one.
	tickMax = 250 * time.Millisecond
	// pollTicks is the number of ticks between two polls of up to a thousand partitions.
	pollTicks = 3
	// followerPollTicks applies to the log of a follower, which can only fail.
	followerPollTicks = 4 * pollTicks
)

// rest says which ticks a partition does without, and has its state from when it began to rest.
type rest struct {
	lasts         atomic.Bool
	backsOffUntil atomic.Pointer[time.Time] // the state machine gets no ticks before; see driver.backOff; may be nil

	// Used only by tick.
	assignment *assignment
	driver     *driver
	leads      bool
	log        logState
}

// logState is what changes in a log without an event for its state machine.
type logState struct {
	start, end record.Offset
	segments   int
	down       bool
}

func (d *driver) logState() logState {
	s := d.log.Stats()
	return logState{s.LogStart, s.Confirmed, s.Segments, s.Down != nil}
}

// tick reports the time to the partitions that do not rest, until ctx ends.
func (m *Manager) tick(ctx context.Context) {
	var poll, followerPoll pollTimer
	for n := 0; backoff.AwaitTick(ctx, m.opt.tickEvery()); n++ {
		all := m.due.ticks.Swap(false) || m.opt.Data.Writes.Pending() > m.opt.hangMax()
		pollsEarly := n%pollTicks == 0 && hasTrouble(&m.opt.Data.Writes, slowWrite)
		begin := time.Now()
		unit := m.opt.tickEvery() * time.Duration(m.crowding())
		everyLog := followerPoll.isDue(begin, followerPollTicks*unit)
		polls := poll.isDue(begin, pollTicks*unit) || everyLog || pollsEarly
		if !m.due.tick.Swap(false) && !all && !polls {
			continue
		}
		for _, p := range m.allParts() {
			if p.rest.lasts.Load() && !all && (!polls || !p.hasChanged(begin, everyLog)) {
				continue
			}
			if p.rest.lasts.Store(true); !p.tick(time.Now()) {
				p.endRest()
			}
			m.due.save.Store(true)
		}
		sleep(ctx, m.opt.pauseAfterTicks(time.Since(begin)))
	}
}

// pollTimer schedules a poll by time, because a busy broker has fewer ticks.
type pollTimer struct{ period time.Time } // the start of the period with the last poll

// isDue returns true once in each period.
func (t *pollTimer) isDue(now time.Time, every time.Duration) bool {
	last := t.period
	t.period = now.Truncate(every)
	return !t.period.Equal(last)
}

func (t Timing) tickEvery() time.Duration { return min(tickMax, t.LagMax/8) }

// pauseAfterTicks returns the pause after a pass over the partitions. No partition rests during a failover, and continuous
// passes would take the CPU from the elections that end it. The pause is limited, because ticks also keep idle followers in
// sync, and pass on the renewed lease.
func (t Timing) pauseAfterTicks(pass time.Duration) time.Duration {
	return max(0, min(4*pass, min(t.LagMax, t.Session/2)/3-pass))
}

// crowding is the factor by which checks of all logs become rarer, so that their cost does not grow with the partitions.
func (m *Manager) crowding() int { return 1 + len(m.allParts())/1000 }

// Disconnected reports that a connection to or from another broker has ended.
func (m *Manager) Disconnected() { m.due.ticks.Store(true) }

func (p *part) endRest() {
	p.rest.lasts.Store(false)
	p.m.due.tick.Store(true)
}

// Wake implements commitlog.Driver.
func (d *driver) Wake() (lease time.Time) {
	d.part.endRest()
	return d.lease()
}

func (d *driver) lease() time.Time {
	if s := d.part.m.session.Load(); s.self == d.self {
		return s.lease
	}
	return time.Time{}
}

// hasChanged polls a resting partition.
func (p *part) hasChanged(now time.Time, everyLog bool) bool {
	r := &p.rest
	switch {
	case p.active.Load() != r.driver || p.failing.Load() != nil:
		return true
	case r.driver == nil:
		return false
	case r.leads && (p.hasDiskTrouble(slowWrite) || r.driver.leading.balance.hasExpired(now)):
		return true
	}
	return (r.leads || everyLog) && r.driver.logState() != r.log
}

// tick does the periodic work, and reports whether the partition can rest. It does not block.
func (p *part) tick(now time.Time) (rests bool) {
	r := &p.rest
	r.assignment, r.driver = p.assignment.Load(), p.active.Load()
	usable := p.served.CheckLeader(now)
	if d := r.driver; d != nil {
		r.leads, r.log = d.leads(), d.logState()
		return d.tick(now) && usable && d.beginRest()
	}
	if p.failing.Load() != nil {
		p.resign(false)
		return false
	}
	return usable
}

// tick reports whether the log is usable, and neither a handover nor a slow append is pending.
func (d *driver) tick(now time.Time) bool {
	d.step(replica.Lease{Until: d.lease()})
	if d.checkLog() != nil {
		d.part.wake.Raise() // it checks again, because it may just be cutting the log
		return false
	}
	if l := &d.leading; l.rested {
		l.rested = false
		l.healthy = now
	}
	d.applySurvey()
	d.answerParked(true)
	if !d.isBackingOff(now) { // a tick repeats a failed request
		d.step(replica.Tick{})
	}
	d.watchAppends(now)
	if !d.leads() && d.part.diskHangs() {
		d.leaveInSync()
	}
	d.reviewBalance(now)
	yields := d.reviewSlowDisk(now)
	return !d.reviewLeadership(now) && !yields && d.part.pendingAppend() == 0
}

// beginRest reports whether the replica rests now.
func (d *driver) beginRest() bool {
	if d.part.rest.leads && !d.isIdleLeader() {
		return false
	}
	_, err := d.replica.Step(replica.Rest{})
	d.leading.rested = err == nil
	return err == nil
}

// isIdleLeader reports whether all in-sync followers wait for records.
func (d *driver) isIdleLeader() bool {
	p, a := d.part, d.part.rest.assignment
	if len(a.Adding) > 0 || record.Offset(p.committed.Load()) != p.rest.log.end {
		return false
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return !slices.ContainsFunc(a.InSync, func(one replica.Incarnation) bool {
		f := d.parked[one.Broker]
		return one != d.self && (f == nil || f.by() != one || f.highWatermark < p.rest.log.end)
	})
}
