package commitlog

import (
	"context"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/internal/msgid"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/dedup"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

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

// expireIDs frees the memory of old ids and producers.
func (p *Partition) expireIDs() {
	p.writeMu.Lock()
	defer p.writeMu.Unlock()
	p.ids.Expire()
}
