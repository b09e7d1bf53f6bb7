package replication

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// resign ends the leadership of this broker at once, because its replica does not lead. If again is true, the broker
// may be its own successor in a new epoch.
func (p *part) resign(again bool) {
	a, self := p.assignment.Load(), p.m.self()
	next := a.Successor(p.m.lives)
	if a.Leader != self || next == (replica.Incarnation{}) || next == self && !again || !p.resigning.CompareAndSwap(false, true) {
		return
	}
	p.m.assignments.propose(p.change(a, a.WithLeader(next), next), func() { p.resigning.Store(false) })
}

// leading is the state from which a leader decides to hand over.
type leading struct {
	handoverTried time.Time // of the last handover for a move; guarded by Manager.changing

	// Used only by tick.
	rested        bool          // since the last tick
	highWatermark record.Offset // at the last tick
	began         time.Time     // since when a handover is possible, and was not tried
	healthy       time.Time     // when the partition last committed, or could not have done better elsewhere
	searched      time.Time     // when it last searched a successor because of its disk
	yielded       time.Time     // when it last queued a handover because its disk is slow
	balance       balanceTimer
	survey        *replica.Survey // the last survey that was passed to the state machine
}

// trouble is the state of handovers and repairs. Guarded by driver.mu.
type trouble struct {
	handing   bool
	refused   bool      // the log has refused an append since the last tick
	gaveUp    time.Time // when the leader last handed over for that reason
	leftDisk  time.Time // when it last handed over because of another write
	repairing bool
	damaged   []record.Offset             // where a repair has failed; at most damagedMax
	reported  time.Time                   // when damage was logged last
	resigned  map[record.Offset]time.Time // when the leader has resigned because of the damage at an offset
}

const (
	// giveUpEvery limits handovers because of a full disk. The other disks may be full, too.
	giveUpEvery = 30 * time.Second
	// drainTime is how long publishes wait for the followers before a handover that can also be left undone.
	drainTime = time.Second
	// drainPause is the pause between two checks of the followers.
	drainPause = 5 * time.Millisecond
	// electTime is how long publishes wait for the metadata store during a handover.
	electTime = 3 * time.Second
)

// Failed implements commitlog.Driver.
func (d *driver) Failed(err error) {
	_, full := errors.AsType[*logio.FullError](err)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.trouble.refused = d.trouble.refused || full || errors.Is(err, logio.ErrNoStore)
	d.part.wake.Raise()
}

// reviewLeadership hands the partition over if this leader is in trouble. It reports whether that can
// happen without another event.
//
// A leader that commits nothing although its followers are registered is cut off from them, or its disk hangs.
func (d *driver) reviewLeadership(now time.Time) (pending bool) {
	l, m, a := &d.leading, d.part.m, d.part.assignment.Load()
	if l.healthy.IsZero() || a.Leader != d.self || !m.isLeased() || a.Successor(m.lives) == d.self {
		pending = a.Leader == d.self && (l.healthy.IsZero() || !m.isLeased())
		l.began, l.healthy = now, now
		return pending
	}
	idle, healthy := false, false
	d.replica.Inspect(func(r *replica.Replica) {
		hw := r.HighWatermark()
		idle = hw == r.End()
		healthy = hw > l.highWatermark || idle && r.CanPublish(now, replica.AcksAll) == nil || countLive(a, m.lives) < a.MinInSync(d.part.settings().MinInSync)
		l.highWatermark = hw
	})
	if healthy || d.isCutFromNeededFollowers(a) {
		l.healthy = now
	}
	stalled := now.Sub(l.healthy)
	if stalled > 0 && idle { // it has noticed a cut only when the connections had timed out, and the followers lagged
		if m.isAnyPresumedDead(a.InSync) { // a closed connection is noticed at once
			l.began = now
		}
		stalled = min(stalled+m.disconnectTime()+m.opt.LagMax, now.Sub(l.began))
	}
	h := handover{drain: drainTime}
	switch {
	case stalled > m.opt.stallMax():
		h = handover{reason: "it cannot commit records", force: true, isStalled: true}
	case d.givesUp(now):
		h.reason = "its log refuses records"
	case now.Sub(l.searched) > searchPause && d.part.hasDiskTrouble(m.opt.hangMax()):
		l.searched = now
		h.reason = "a write to its disk has failed"
		if d.part.diskHangs() {
			h = handover{reason: "its disk hangs", force: true, isStalled: true}
		}
		d.spawn(func() { d.leaveDisk(h) })
		return true
	default:
		return !healthy || d.part.hasDiskTrouble(slowWrite)
	}
	l.began, l.healthy = now, now
	d.spawn(func() { d.handOver(d.ctx, h) })
	return true
}

// stallMax is how long a leader may commit nothing. Before that, its followers may be the ones that are dead or lag, or
// its disk may be only slow. The successor can need LagMax to continue without it.
func (t Timing) stallMax() time.Duration {
	return max(t.Session+time.Second, 2*t.LagMax, t.Publish-time.Second)
}

// isCutFromNeededFollowers reports whether the leader reaches no successor, and none could commit without this replica.
// A handover would then only be followed by the next one.
func (d *driver) isCutFromNeededFollowers(a *assignment) bool {
	live := *d.part.m.live.Load()
	registered := 0
	for _, broker := range a.Replicas {
		if live[broker] > 0 {
			registered++
		}
	}
	return registered <= a.MinInSync(d.part.settings().MinInSync) && !d.hasSuccessor()
}

func countLive(a *assignment, lives replica.Lives) (n int) {
	for _, one := range a.InSync {
		if lives(one) {
			n++
		}
	}
	return n
}

// givesUp reports whether the leader hands over because its log has refused records.
func (d *driver) givesUp(now time.Time) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	t := &d.trouble
	due := t.refused && now.Sub(t.gaveUp) > giveUpEvery
	if t.refused = false; due {
		t.gaveUp = now
	}
	return due
}

// handover describes a change of the leader that the leader makes itself.
type handover struct {
	reason string
	to     replica.Incarnation // the zero value: any replica in sync
	drain  time.Duration       // limits the wait until all records are committed
	force  bool                // hand over even if they are not, or if the successor cannot be reached

	isStalled bool // the leader cannot store anything before it hands over
}

// handOver makes another replica the leader. Publishes wait meanwhile and then go to the new leader, so none fails.
func (d *driver) handOver(ctx context.Context, h handover) {
	if !d.setHanding(true) {
		return
	}
	defer d.setHanding(false)
	if prepare := d.part.m.assignments.handing.Load(); prepare != nil && !h.isStalled {
		undo := (*prepare)(d.part.id.TopicID, partition.ID(d.part.id.Partition))
		defer func() {
			if d.leads() {
				undo()
			}
		}()
	}
	d.replica.SetHanding(true)
	defer d.replica.SetHanding(false)
	for end := time.Now().Add(h.drain); !d.isSettled(h.to) && time.Now().Before(end) && d.hasSuccessor() && sleep(ctx, drainPause); {
		d.answerParked(true)
	}
	ctx, cancel := context.WithTimeout(ctx, electTime)
	defer cancel()
	for p := d.part; h.force || d.replica.IsDrained(); {
		a := p.assignment.Load()
		next := d.successor(a, h.to)
		if next == (replica.Incarnation{}) && h.force {
			next = a.Successor(p.m.lives)
		}
		if a.Leader != d.self || next == d.self || next == (replica.Incarnation{}) {
			return
		}
		p.log.Info("this broker hands the partition over", "to", next.Broker, "reason", h.reason)
		p.m.assignments.commit(ctx, p.change(a, a.WithLeader(next), next))
		if !d.leads() || !sleep(ctx, storePause) {
			return
		}
	}
}

// isSettled reports whether all records are committed, and the successor has the start of the log and the high
// watermark.
func (d *driver) isSettled(to replica.Incarnation) bool {
	next := d.successor(d.part.assignment.Load(), to)
	d.mu.Lock()
	f := d.parked[next.Broker]
	d.mu.Unlock()
	return d.replica.IsDrained() && f != nil && f.start >= d.trimmedTo() && f.highWatermark >= d.log.End()
}

// setHanding reports whether the state has changed.
func (d *driver) setHanding(on bool) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	changed := d.trouble.handing != on
	d.trouble.handing = on
	return changed
}

func (d *driver) leads() bool { return d.part.assignment.Load().Leader == d.self }

// successor returns another in-sync replica that runs and can be reached, or the zero value. If only is set, no other
// replica counts. A replica with a slow disk is the last choice.
func (d *driver) successor(a *assignment, only replica.Incarnation) replica.Incarnation {
	m := d.part.m
	canLead := func(one replica.Incarnation) bool {
		return one != d.self && (only == one || only == replica.Incarnation{}) && m.lives(one) && m.reaches(one.Broker)
	}
	fast := a.Successor(func(one replica.Incarnation) bool { return canLead(one) && !m.opt.Survey().IsSlow(one.Broker) })
	return cmp.Or(fast, a.Successor(canLead))
}

// hasSuccessor reports whether a handover is possible now.
func (d *driver) hasSuccessor() bool {
	return d.part.m.isLeased() && d.successor(d.part.assignment.Load(), replica.Incarnation{}) != replica.Incarnation{}
}

// drainMax is how long publishes wait before a handover that must take place. A dead follower has to leave the in-sync set
// before the last records are committed.
func (t Timing) drainMax() time.Duration { return min(t.LagMax+time.Second, t.Publish/2) }

// catchUpTime is how long a broker that stops waits for a running replica to get in sync.
const catchUpTime = 3 * time.Second

// Leave hands over all partitions that this broker leads, as far as other replicas can take them. The broker continues
// as a follower.
func (m *Manager) Leave(ctx context.Context) {
	h := handover{reason: "it is stopping", drain: m.opt.drainMax(), force: true}
	end := time.Now().Add(catchUpTime)
	var all sync.WaitGroup
	for _, p := range m.allParts() {
		d := p.active.Load()
		if d == nil || !d.leads() {
			continue
		}
		all.Go(func() {
			for d.leads() && m.isLeased() && time.Now().Before(end) && slices.ContainsFunc(p.assignment.Load().Replicas, m.reaches) {
				if d.hasSuccessor() {
					d.handOver(ctx, h)
				}
				if !d.leads() || !sleep(ctx, storePause) {
					return
				}
			}
		})
	}
	all.Wait()
}
