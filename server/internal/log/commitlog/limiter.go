package commitlog

import (
	"context"
	"errors"
	"syscall"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
)

// beginWrite takes writeMu for the writer, and returns the inventory that applies to g, or nil. After an error, it does not hold writeMu.
func (p *Partition) beginWrite(g *writeGroup) (*inventory, *errcode.Error) {
	needed := g.expectsOfSubjects()
	err := p.lockAsLeader(context.Background())
	if err != nil {
		return nil, p.notLeader()
	}
	if !needed && p.set.Load().Limits == nil && p.removals.inventory.Load() == nil {
		return nil, nil
	}
	p.writeMu.Unlock()
	ctx := &Deadline{Parent: p.removals.ctx, Limit: p.opt.PublishTimeout * 9 / 10}
	defer ctx.Cancel()
	inv, err := p.lockInventory(ctx, needed)
	if inv != nil {
		p.noteArrival(inv, g)
		if inv.mustStore {
			if err = p.store(ctx, inv); err != nil {
				p.writeMu.Unlock()
			}
		}
	}
	switch {
	case err == nil:
		return inv, nil
	case errors.Is(err, ErrNotLeader):
		return nil, p.notLeader()
	case errors.Is(err, syscall.ENOSPC):
		return nil, errcode.Wrap(errcode.StorageFull, err, "there is no room for "+p.Address(), "nothing was written; free space, or purge the stream")
	}
	return nil, p.failure(err)
}

// applyWritten adds the records that the writer has appended to the inventory, before they can be committed.
func (p *Partition) applyWritten(inv *inventory, g *writeGroup) {
	now := time.Now().UnixMilli()
	inv.mu.Lock()
	err := inv.eachRecord(g, func(off record.Offset, r *record.Record) bool {
		inv.Add(off, r, now)
		return true
	})
	if err == nil {
		inv.Skip(g.next)
	}
	inv.mu.Unlock()
	ctx := &Deadline{Parent: context.Background(), Limit: p.opt.PublishTimeout}
	defer ctx.Cancel()
	_ = p.settle(ctx, inv, now) // the keeper repeats both, and reports a failure
	p.wakeKeeper()
}

// pendingRemovals wait until the records that have caused them are committed. Guarded by truncations.mu.
type pendingRemovals struct {
	ranges []removal.Range
	causes []cause // ascending
}

// cause says that the next ranges follow from the records below end.
type cause struct {
	end    record.Offset
	ranges int
}

// moveHighWatermarkLocked sets the high watermark, and shows the removals that follow from the records below it.
func (p *Partition) moveHighWatermarkLocked(next record.Offset) (removed bool) {
	inv := p.currentInventory()
	if inv == nil || len(inv.pending.causes) == 0 || inv.pending.causes[0].end > next {
		p.hw.Store(int64(next))
		return false
	}
	q, causes, ranges := &inv.pending, 0, 0
	for ; causes < len(q.causes) && q.causes[causes].end <= next; causes++ {
		ranges += q.causes[causes].ranges
	}
	p.removals.shown.Add(q.ranges[:ranges], func() { p.hw.Store(int64(next)) })
	q.causes, q.ranges = append(q.causes[:0], q.causes[causes:]...), append(q.ranges[:0], q.ranges[ranges:]...)
	if len(q.ranges) == 0 && cap(q.ranges) > removal.RecentMax {
		q.ranges = nil
	}
	return true
}

// show passes the newest removals of an inventory to readers, as soon as all its records are committed. The caller holds writeMu.
func (p *Partition) show(inv *inventory) {
	p.truncations.mu.Lock()
	q := &inv.pending
	before := len(q.ranges)
	if q.ranges = inv.Take(q.ranges); !inv.exact {
		q.ranges = q.ranges[:0]
	} else if len(q.ranges) > before {
		q.causes = append(q.causes, cause{inv.End(), len(q.ranges) - before})
	}
	removed := p.moveHighWatermarkLocked(p.HighWatermark())
	p.truncations.mu.Unlock()
	if removed {
		p.watch.wake()
	}
}
