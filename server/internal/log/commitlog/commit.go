package commitlog

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/msgid"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/dedup"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// commitAll is the writer: it writes one write group after the other until the partition is closed and all have their
// outcome.
func (p *Partition) commitAll() {
	for {
		switch p.queue.next() {
		case jobWrite:
			p.dispatch(p.queue.dequeue())
		case jobFinish:
			if p.inFlight.wait() {
				return
			}
			p.dispatch(nil)
		case jobTick:
			p.segments.rollAged(p.Log)
			p.derived.expire(p.txns.show)
			if p.rules.currentInventory().wasClockSet() {
				p.rules.wake()
			}
		case jobShowRecovered:
			p.showRecovered()
		case jobSendAgain:
			p.dispatch(nil)
		}
	}
}

// write writes g to the leader's log and syncs it. Its publishers get the outcome when it is committed.
func (p *Partition) write(g *writeGroup, l Log) {
	base, inv, fault := p.lockForWrite(g, l)
	if fault == nil {
		defer p.writeMu.Unlock()
		fault = p.admitLocked(g, l, base, inv)
	}
	if fault != nil {
		p.inFlight.resolve(g, Outcome{Err: fault})
		return
	}
	var ids *msgid.Index
	var repeated []repetition
	if len(g.conditions) > 0 {
		ids = p.dedup.checkConditions(g, l, base, newAdmission(inv, g))
	} else if g.numbered {
		repeated = p.dedup.checkSequences(g, l, base)
	}
	if len(g.waiters) == 0 {
		p.inFlight.resolve(g, Outcome{})
		return
	}
	r, err := p.append(g, l, base, inv)
	p.dedup.resolveRepetitions(g, l, repeated, err)
	if err != nil {
		p.dedup.forget(g, ids)
		p.showRecovered() // the store may have the write group in spite of the error
		p.inFlight.resolve(g, Outcome{Err: appendError(&p.cfg, p.route.Load(), err)})
		return
	}
	g.reportOffsets(base)
	if inv != nil {
		p.rules.afterAppend(inv, g)
	}
	r.reportSynced(g)
}

// admitLocked returns the reason why no record of g may be written at base, if there is one.
func (p *Partition) admitLocked(g *writeGroup, l Log, base record.Offset, inv *inventory) *errcode.Error {
	fault := cmp.Or(p.cfg.checkWriter(g), p.tiering.leaderLog().checkOpenLocked(g), p.rules.checkSchedules(inv, g), p.rules.checkRollup(inv, g))
	if fault != nil {
		return fault
	}
	if !p.IsReplicated() && base != p.HighWatermark() { // the log was opened again, with more or fewer records
		p.derived.reset(l)
	}
	if g.whole && !g.continues(base) {
		return errcode.New(errcode.OffsetOutOfRange, fmt.Sprintf("%s ends at %d, where the restored batches do not begin", p.Address(), base),
			"nothing was written; try again")
	}
	return nil
}

// lockForWrite takes writeMu, unless it returns an error. It returns the end of the log, and the inventory if g needs one.
//
// A recovered log accepts appends before it calls Reopened. So the writer must report a shorter log itself: otherwise g
// could restore the old end, and readers there would skip its records.
func (p *Partition) lockForWrite(g *writeGroup, l Log) (record.Offset, *inventory, *errcode.Error) {
	if fault := p.tiering.admit(g); fault != nil {
		return 0, nil, fault
	}
	for {
		truncations := p.Truncations()
		if fault := p.txns.prepareWrite(g); fault != nil {
			return 0, nil, fault
		}
		inv, fault := p.rules.lockWithInventory(g)
		if fault != nil {
			return 0, nil, fault
		}
		end := l.End()
		if end < p.HighWatermark() {
			p.Reopened()
		}
		if p.Truncations() == truncations {
			return end, inv, nil
		}
		p.writeMu.Unlock() // the inventory and the transactions include lost records
	}
}

// reserveOffsets passes g to the state machine. It returns the replica that writes it, and the leader epoch.
func (p *Partition) reserveOffsets(g *writeGroup, l Log, base record.Offset) (*Replica, record.Epoch, error) {
	f := &p.inFlight
	f.mu.Lock()
	defer f.mu.Unlock()
	if r := f.replica; r == nil || r.driver == nil && !r.leadsAtLocked(base, l.Epoch()) {
		f.replica = p.soleReplica(l) // a single replica takes its state from the log, which may have been recovered
	}
	r := f.replica
	n := g.records()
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

// append gives g the offsets from base on, and appends it, unless the stream or the state machine refuses it. It returns
// the replica that has written g.
func (p *Partition) append(g *writeGroup, l Log, base record.Offset, inv *inventory) (*Replica, error) {
	if err := p.rules.admitBatches(inv, g); err != nil {
		return nil, err
	}
	r, epoch, err := p.reserveOffsets(g, l, base)
	if err != nil {
		return nil, err
	}
	p.Republishing().beforeAppend(g)
	// The deadline applies to the wait for a plugin, if the log has to roll, and not to the disk.
	ctx := &Deadline{Parent: context.Background(), Limit: p.cfg.PublishTimeout}
	defer ctx.Cancel()
	out := g.setOffsets(p.Name.ID, g.base, epoch, p.cfg.settings().AppendTime)
	out.Written = r.written
	out.Urgent = r.driver == nil && g.isUrgent() // otherwise another replica takes over
	begin := time.Now()
	origin := dedup.Written
	if g.restored && p.cfg.settings().Mirror != "" { // the writer has not seen the message ids of these batches
		origin = dedup.Old
	}
	err = r.append(ctx, out, origin)
	if p.cfg.Observe != nil {
		p.cfg.Observe(int(out.Next-out.Base), out.Size(), time.Since(begin), err)
	}
	if err != nil {
		r.appendFailed(err)
		if r.driver != nil {
			r.driver.Failed(err)
		}
		return nil, err
	}
	p.written.records.Add(int64(out.Next - out.Base))
	p.written.bytes.Add(int64(out.Size()))
	return r, nil
}
