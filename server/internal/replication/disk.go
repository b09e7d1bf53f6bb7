package replication

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// A leader hands over if any write of its partition or of its data directory fails or hangs. It chooses a successor without
// such trouble. A follower whose disk hangs leaves the in-sync set, so that an idle partition does not wait for it later.

const (
	// slowWrite is the age of a pending write from which a replica is no better leader.
	slowWrite = time.Second
	// searchPause is the pause between two searches for a successor.
	searchPause = 2 * time.Second
)

func (p *part) pendingWrite() time.Duration {
	return max(p.served.Writes().Pending(), p.m.opt.Data.Writes.Pending(), p.pendingAppend())
}

// hangMax is the age of a pending write from which the disk counts as hanging. A leader gets at least as much time as it
// gives its followers.
func (t Timing) hangMax() time.Duration {
	if t.Silence == 0 {
		return t.stallMax()
	}
	return min(max(t.LagMax, 2*t.Silence), t.stallMax())
}

func (p *part) diskHangs() bool { return p.pendingWrite() > p.m.opt.hangMax() }

// appendWatch measures, from tick to tick, how long a replica has waited for its own disk.
type appendWatch struct {
	pending atomic.Int64 // a time.Duration

	// Used only by tick.
	synced record.Offset
	since  time.Time // zero: all records were synced
}

func (p *part) pendingAppend() time.Duration {
	if d := p.active.Load(); d != nil {
		return time.Duration(d.appends.pending.Load())
	}
	return 0
}

// watchAppends updates the appendWatch, and has the data directory probed if an append is slow.
func (d *driver) watchAppends(now time.Time) {
	w := &d.appends
	var pending time.Duration
	d.replica.Inspect(func(r *replica.Replica) {
		switch {
		case r.Synced() >= r.End():
			w.since = time.Time{}
		case r.Synced() != w.synced || w.since.IsZero():
			w.since = now
		default:
			pending = now.Sub(w.since)
		}
		w.synced = r.Synced()
	})
	w.pending.Store(int64(pending))
	if pending >= slowWrite {
		d.part.m.due.probe.Raise()
	}
}

// probeDisk writes to the data directory on request, until ctx ends. If that write hangs too, all partitions leave the
// disk together. Otherwise each partition would begin its own wait with its next record.
func (m *Manager) probeDisk(ctx context.Context) {
	for {
		select {
		case <-m.due.probe:
		case <-ctx.Done():
			return
		}
		if err := m.checkpoint.rewrite(); err != nil {
			m.log.Warn("the data directory cannot be written", "err", err)
		}
		sleep(ctx, searchPause)
	}
}

// leaveInSync removes this follower from the in-sync set. The new epoch ends its request that waits at the leader, with
// which it would join again at once.
func (d *driver) leaveInSync() {
	p, a := d.part, d.part.assignment.Load()
	isUsable := func(one replica.Incarnation) bool { return p.m.lives(one) && p.m.reaches(one.Broker) }
	next, changed := a.WithLeader(a.Leader).WithoutFollower(d.self, p.settings().MinInSync, isUsable)
	if !changed || !p.m.isLeased() || !p.resigning.CompareAndSwap(false, true) {
		return
	}
	p.log.Warn("replica leaves the in-sync replicas, because its disk hangs")
	p.m.assignments.propose(p.change(a, next), func() { p.resigning.Store(false) })
}

var errDiskHangs = errors.New("a write to this broker's disk hangs")

// hasDiskTrouble reports whether a write has failed, or is pending for longer than a limit.
func (p *part) hasDiskTrouble(limit time.Duration) bool {
	return hasTrouble(p.served.Writes(), limit) || hasTrouble(&p.m.opt.Data.Writes, limit) || p.pendingAppend() > limit
}

func hasTrouble(w *datadir.Writes, limit time.Duration) bool {
	return w.HasFailed() || w.Pending() > limit
}

// leaveDisk hands over because of a write. After failed writes it does so once in giveUpEvery, because followers write
// less, and their disks may only seem to work.
func (d *driver) leaveDisk(h handover) {
	d.mu.Lock()
	isRecent := time.Since(d.trouble.leftDisk) < giveUpEvery
	d.mu.Unlock()
	if isRecent && !h.force {
		return
	}
	d.handOverIfBetter(h)
	if !d.leads() {
		d.mu.Lock()
		d.trouble.leftDisk = time.Now()
		d.mu.Unlock()
	}
}

// handOverIfBetter is handOver to a replica whose disk works.
func (d *driver) handOverIfBetter(h handover) {
	a := d.part.assignment.Load()
	for l := range d.part.describe(d.ctx, a) {
		one := replica.Incarnation{Broker: l.Broker, Number: l.Incarnation}
		isWanted := h.to == one && !l.Unfit || h.to == replica.Incarnation{}
		if isWanted && !l.DiskTrouble && d.successor(a, one) == one {
			h.to = one
			d.handOver(d.ctx, h)
			return
		}
	}
}
