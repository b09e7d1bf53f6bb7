package commitlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/logio"
	"github.com/trunkline-mq/trunkline/internal/msgid"
	"github.com/trunkline-mq/trunkline/internal/request/bridging"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/dedup"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// buffers is shared by all partitions, so that idle ones hold no memory and busy ones get large buffers.
var buffers = sync.Pool{New: func() any { return new([]byte) }}

// keepBytesMax is the largest buffer that returns to the pool.
const keepBytesMax = 2 * groupBytesMax

// commitAll is the writer: it writes group after group until the partition is closed and all have their outcome.
func (p *Partition) commitAll() {
	for {
		g := p.nextGroup()
		switch g {
		case nil:
			if p.inFlight.wait() {
				return
			}
			p.dispatch(nil)
		case lookAfter:
			p.rollAged()
			p.expireIDs()
		case foundMore:
			p.showRecovered()
		case sendAgain:
			p.dispatch(nil)
		default:
			p.dispatch(g)
		}
	}
}

// Results of nextGroup that stand for other work than a commit.
var (
	lookAfter = &writeGroup{} // see Tick
	foundMore = &writeGroup{} // the log was opened again and has records that readers do not see yet
	sendAgain = &writeGroup{} // a former leader has returned a group
)

// rollAged rolls the active segment if it is old enough. Only the writer may call it.
func (p *Partition) rollAged() {
	ctx, cancel := context.WithTimeout(context.Background(), p.opt.PublishTimeout)
	defer cancel()
	p.writeMu.Lock()
	defer p.writeMu.Unlock()
	err := p.watchWrite(func() error {
		if p.Log().Aged() {
			p.ids.Save()
		}
		return p.Log().RollAged(ctx)
	})
	if err != nil {
		p.opt.Logger.Warn("aged segment was not ended; will retry", "partition", p.Name.Address(), "err", err)
	}
}

// nextGroup waits for work and returns the oldest group. It returns nil when the partition is closed and its queue is
// empty. Work on the log comes before groups, because under steady load there is always a group.
func (p *Partition) nextGroup() *writeGroup {
	p.mu.Lock()
	defer p.mu.Unlock()
	for {
		switch {
		case p.longer && p.closed == nil:
			p.longer = false
			return foundMore
		case p.ticked && p.closed == nil:
			p.ticked = false
			return lookAfter
		case p.returned:
			p.returned = false
			return sendAgain
		case len(p.full) > 0:
			g := p.full[0]
			p.full = append(p.full[:0], p.full[1:]...)
			p.wakePublishersLocked()
			return g
		case p.pending != nil:
			g := p.pending
			p.pending = nil
			p.wakePublishersLocked()
			return g
		case p.closed != nil:
			return nil
		}
		p.work.Wait()
	}
}

// write writes g to the leader's log and syncs it. Its publishers get the outcome when it is committed.
func (p *Partition) write(g *writeGroup, l Log) {
	inv, fault := p.beginWrite(g)
	if fault != nil {
		p.resolve(g, Outcome{Err: fault})
		return
	}
	defer p.writeMu.Unlock()
	base := l.End()
	if !p.IsReplicated() && base != p.HighWatermark() { // the log was opened again, with more or fewer records
		p.ids.Drop()
		p.last.next = -1
	}
	if g.whole && !g.continues(base) {
		p.resolve(g, Outcome{Err: errcode.New(errcode.OffsetOutOfRange, fmt.Sprintf("%s ends at %d, where the restored batches do not begin", p.Address(), base),
			"nothing was written; try again")})
		return
	}
	var ids *msgid.Index
	var repeated []repetition
	if len(g.conditions) > 0 {
		ids = p.checkConditions(g, l, base, inv)
	} else if g.numbered {
		repeated = p.checkSequences(g, l, base)
	}
	if len(g.waiters) == 0 {
		p.resolve(g, Outcome{})
		return
	}
	var r *Replica
	var epoch record.Epoch
	err := p.admitBatches(inv, g)
	if err == nil {
		r, epoch, err = p.reserveOffsets(g, l, base)
	}
	if err == nil {
		err = p.append(r, g, epoch)
	}
	p.resolveRepetitions(g, l, repeated, err)
	if err != nil {
		g.forgetIDs(ids)
		p.last.next = -1
		p.showRecovered() // the store may have the group in spite of the error
		p.resolve(g, Outcome{Err: p.failure(err)})
		return
	}
	if g.reportOffsets(base); inv != nil {
		p.applyWritten(inv, g)
	}
	p.inFlight.mu.Lock()
	if g.state == groupAbandoned {
		g.resolveLocked(Outcome{Err: p.unconfirmed()})
	} else {
		g.state = groupWritten
	}
	// These fail only for a closed replica, which has abandoned the group.
	_, _ = r.stepLocked(replica.Appended{Next: g.next})
	_, _ = r.stepUnlock(replica.Synced{Next: g.next})
}

// continues reports whether the batches with record.KeepOffsets would get the offsets that they have. So a repeated
// request of a restore is not written twice, whichever broker has forwarded it.
func (g *writeGroup) continues(next record.Offset) bool {
	for b := range g.batches {
		if b.Epoch() == record.KeepOffsets && b.BaseOffset() != next {
			return false
		}
		next += record.Offset(b.LastDelta()) + 1
	}
	return true
}

// reserveOffsets passes g to the state machine. It returns the replica that writes it, and the leader epoch.
func (p *Partition) reserveOffsets(g *writeGroup, l Log, base record.Offset) (*Replica, record.Epoch, error) {
	f := &p.inFlight
	f.mu.Lock()
	defer f.mu.Unlock()
	if r := f.replica; r == nil || r.driver == nil && (r.machine.End() != base || r.machine.Epoch() != l.Epoch() || !r.machine.IsLeader()) {
		f.replica = p.soleReplica(l) // a single replica takes its state from the log, which may have been recovered
	}
	r, n := f.replica, g.records()
	switch {
	case g.state == groupAbandoned:
		return nil, 0, replica.ErrNotLeader
	case r.machine.End() != base:
		return nil, 0, replica.ErrClosed
	}
	if _, err := r.stepLocked(replica.Publish{Records: int(n), Acks: g.acks()}); err != nil {
		return nil, 0, err
	}
	g.base, g.next = base, base+record.Offset(n)
	return r, r.machine.Epoch(), nil
}

// append appends g, which has its offsets.
func (p *Partition) append(r *Replica, g *writeGroup, epoch record.Epoch) error {
	// The deadline applies to the wait for a plugin, if the log has to roll, and not to the disk.
	ctx := &Deadline{Parent: context.Background(), Limit: p.opt.PublishTimeout}
	defer ctx.Cancel()
	out := g.setOffsets(p.Name.ID, g.base, epoch, p.set.Load().AppendTime)
	out.Written = r.written
	begin := time.Now()
	err := r.append(ctx, out, dedup.Written)
	if p.opt.Observe != nil {
		p.opt.Observe(int(out.Next-out.Base), out.Size(), time.Since(begin), err)
	}
	if err != nil {
		if r.appendFailed(err); r.driver != nil {
			r.driver.Failed(err)
		}
		return err
	}
	p.written.records.Add(int64(out.Next - out.Base))
	p.written.bytes.Add(int64(out.Size()))
	return nil
}

// complete reports the outcome of g, which is not used any more.
func (p *Partition) complete(g *writeGroup, o Outcome) {
	defer p.reuse(g)
	if g.each != nil && o.Err == nil {
		g.completeEach()
		return
	}
	if b := g.firstBatch(); o.Err == nil && b != nil && b.AppendTime() {
		o.AppendTime = b.MaxTimestamp()
	}
	g.complete(o)
	for _, d := range g.duplicates {
		d.Durability, d.Err = o.Durability, cmp.Or(o.Err, d.Err)
		d.completion.Resolved(d.Outcome)
	}
}

// setOffsets completes the batches of g. It sets the offsets from base on, the leader epoch and, if appendTime is true,
// the current time.
func (g *writeGroup) setOffsets(id partition.ID, base record.Offset, epoch record.Epoch, appendTime bool) logio.WriteGroup {
	if !g.whole {
		g.buf = g.batch.Finish(base, epoch)
	}
	out := g.forLog()
	out.Base, out.Next, out.MaxTimestamp = base, base, -1
	now := time.Now().UnixMilli()
	for b := range g.batches {
		b.SetBase(out.Next)
		if b.Epoch() != record.KeepOffsets { // a restore changes no record
			bridging.FillBlanks(b, id)
		}
		b.SetEpoch(epoch)
		if appendTime {
			b.SetAppendTime(now)
		}
		out.Next, out.MaxTimestamp = b.NextOffset(), max(out.MaxTimestamp, b.MaxTimestamp())
	}
	return out
}

// failure converts the error of an append for its publishers.
func (p *Partition) failure(err error) *errcode.Error {
	var full *logio.FullError
	var limit limitError
	switch {
	case errors.As(err, &limit):
		return limit.refusal
	case errors.As(err, &full) && p.IsReplicated(): // a trim would also empty the replicas that have room
		return errcode.Wrap(errcode.StorageFull, err, fmt.Sprintf("there is no room for %s on its leader", p.Address()),
			"nothing was written; try again, because another replica takes over; trunkline doctor names the full disks")
	case errors.As(err, &full):
		return errcode.Wrap(errcode.StorageFull, err, fmt.Sprintf("there is no room for %s", p.Address()),
			fmt.Sprintf("nothing was written; free space, or delete records: `trunkline topic trim %s@latest` deletes all of this partition, "+
				"a lower retention.bytes or retention.time the oldest", p.Address()))
	case errors.Is(err, logio.ErrUnknown):
		return errcode.Wrap(errcode.StorageUnknown, err, fmt.Sprintf("writing to %s failed on the way to the disk", p.Address()),
			"the record may or may not appear; read the log before sending it again")
	case errors.Is(err, replica.ErrTooFewInSync):
		return errcode.Wrap(errcode.StorageUnavailable, err, fmt.Sprintf("%s has fewer replicas in sync than its min.insync", p.Address()),
			"nothing was written; CLUSTER INFO shows which brokers are down")
	case errors.Is(err, replica.ErrNoLease):
		return errcode.Wrap(errcode.MetadataUnavailable, err, fmt.Sprintf("the leader of %s cannot reach the metadata store, and may have been replaced", p.Address()),
			"nothing was written; try again when the store or a second replica is back")
	case errors.Is(err, replica.ErrNotLeader):
		return p.notLeader()
	case errors.Is(err, logio.ErrNoStore):
		return errcode.Wrap(errcode.StorageUnavailable, err, fmt.Sprintf("the storage plugin of %s does not answer", p.Address()),
			"nothing was written; try again")
	}
	return errcode.Wrap(errcode.StorageUnavailable, err, fmt.Sprintf("%s takes no records now: %v", p.Address(), err),
		"nothing was written; see the server's log, then try again")
}

// Down returns why the log is offline, or nil. An offline log is retried automatically.
func (p *Partition) Down() *errcode.Error {
	r := p.route.Load()
	down := r.log.Stats().Down
	if down == nil && p.outage.Load() != nil {
		down = r.whyUnreadable()
	}
	if failure := p.removals.failure.Load(); down == nil && failure != nil {
		down = *failure
	}
	if down == nil {
		return nil
	}
	return errcode.Wrap(errcode.StorageUnavailable, down, fmt.Sprintf("partition %s is offline: %v", p.Address(), down), "see the server's log")
}

// reuse keeps g for a later group, and frees its memory. The completion and each reader of its parts
// call it once, and only the last call has an effect.
func (p *Partition) reuse(g *writeGroup) {
	if g.readers.Add(-1) >= 0 {
		return
	}
	p.free(g)
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.spare) < spareGroupsMax {
		p.spare = append(p.spare, g)
	}
}
