package replication

import (
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// A leader hands over if any write of its partition or of its data directory fails or hangs. It chooses a successor without
// such trouble.

const (
	// slowWrite is the age of a pending write from which a replica is no better leader.
	slowWrite = time.Second
	// searchPause is the pause between two searches for a successor.
	searchPause = 2 * time.Second
)

func (p *part) pendingWrite() time.Duration {
	return max(p.served.Writes().Pending(), p.m.opt.Data.Writes.Pending())
}

// hasDiskTrouble reports whether a write has failed, or is pending for longer than a limit.
func (p *part) hasDiskTrouble(limit time.Duration) bool {
	return hasTrouble(p.served.Writes(), limit) || hasTrouble(&p.m.opt.Data.Writes, limit)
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
