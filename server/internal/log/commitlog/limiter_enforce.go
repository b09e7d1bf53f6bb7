package commitlog

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/limits"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
)

// catchUp applies the changes that bypass the writer: recovered records, trims, other rules and the time. It returns
// errOutdated if the inventory was dropped. The caller holds writeMu.
func (p *Partition) catchUp(ctx context.Context, inv *inventory) error {
	rules, note := p.rulesFor(inv.Rules()), limits.Note{}
	changed := rules != *inv.Rules()
	if changed {
		note = inv.Note()
	}
	start, end := inv.log.LogStart(), inv.log.End()
	if down := inv.log.Stats().Down; down != nil {
		return down
	}
	inv.mu.Lock()
	ok := inv.End() <= end && (inv.start == start || inv.Trim(start))
	inv.start = start
	inv.mu.Unlock()
	if !ok || !inv.bySubject && (rules.BySubject() || p.removals.bySubject.Load()) || rules.MaxBytes > 0 && note.Estimated > start {
		if ok && inv.mustStore && p.removals.inventory.Load() == inv { // the next inventory would lack these removals
			if err := p.store(ctx, inv); err != nil {
				return err
			}
		}
		p.removals.inventory.Store(nil)
		return errOutdated
	}
	if inv.End() < end {
		if err := p.replay(ctx, inv, p.Removed(), end); err != nil {
			return err
		}
	}
	now := time.Now().UnixMilli()
	if changed { // what the former rules have hidden must not return
		until := now
		if p.removals.inventory.Load() != inv { // the last leader would have stored a later expiry, and the age may be raised since long
			until = min(now, note.Stored+2*storeEvery.Milliseconds())
		}
		if err := p.settle(ctx, inv, until); err != nil {
			return err
		}
		inv.mu.Lock()
		if inv.Rules().Restoring {
			inv.EndRestore(now)
		}
		inv.SetRules(rules)
		inv.mu.Unlock()
		inv.mustStore = inv.exact
	}
	return p.settle(ctx, inv, now)
}

// settle removes what the limits demand at a time in milliseconds, and reads the old records that the inventory needs for that.
// The caller holds writeMu.
func (p *Partition) settle(ctx context.Context, inv *inventory, now int64) error {
	defer p.show(inv)
	if end := inv.RollsUp(); end > 0 {
		if err := p.scan(ctx, inv, p.Removed(), removal.Range{From: inv.start, To: end}, inv.RollUp); err != nil {
			return err
		}
		inv.RolledUp()
		inv.mustStore = true // a rebuild would apply the limits to later records first
	}
	for {
		inv.mu.Lock()
		inv.Limit()
		inv.due = inv.Expire(now)
		lapsed := inv.Lapsed()
		from, wants := inv.Wants()
		inv.mu.Unlock()
		if len(lapsed) > 0 {
			p.noteMarkers(ctx, inv, lapsed)
		}
		if !wants {
			return nil
		}
		more := true
		err := p.scan(ctx, inv, p.Removed(), removal.Range{From: from, To: inv.End()}, func(off record.Offset, r *record.Record) bool {
			more = inv.Fill(off, r)
			return more
		})
		if err != nil {
			return err
		}
		if more {
			inv.mu.Lock()
			inv.Fill(inv.End(), nil)
			inv.mu.Unlock()
		}
	}
}

// noteMarkers reads the subjects of expired messages, while the log still has them.
func (p *Partition) noteMarkers(ctx context.Context, inv *inventory, lapsed []record.Offset) {
	slices.Sort(lapsed)
	err := p.scan(ctx, inv, offsetList(lapsed), removal.Range{To: inv.End()}, func(_ record.Offset, r *record.Record) bool {
		inv.markers.add(slices.Clone(jetstream.Subject(r, p.Name.Topic)))
		return true
	})
	if err != nil {
		p.opt.Logger.Warn("expired messages get no markers", "partition", p.Address(), "err", err)
	}
	p.wakeKeeper()
}

// store saves the removals of an inventory with its note, and makes the followers fetch them. The caller holds writeMu, so no
// record is written while store waits until all are committed.
func (p *Partition) store(ctx context.Context, inv *inventory) error {
	inv.storedAt = time.Now()
	if err := p.awaitCommitted(ctx, inv, inv.End()); err != nil {
		return err
	}
	if files, ok := inv.log.(ReplicaLog); ok && files.Durable() < inv.End() { // otherwise a crash could leave neither the old value nor the new
		err := p.watchWrite(files.Sync)
		if err != nil {
			return err
		}
	}
	p.show(inv)
	n := inv.Note()
	n.Stored = time.Now().UnixMilli()
	n.Markers = inv.markers.forNote()
	note, _ := json.Marshal(n) // numbers: this cannot fail
	shown, stored := &p.removals.shown, &p.removals.stored
	p.truncations.mu.Lock()
	holds := p.holds(inv)
	var change []byte
	if holds {
		shown.Add([]removal.Range{{}}, nil) // the note needs a position of its own
		change = shown.Since(removal.Change(note), stored.Position())
	}
	p.truncations.mu.Unlock()
	if !holds {
		return errOutdated
	}
	err := p.SaveRemovals(change)
	if err != nil {
		return err
	}
	inv.mustStore, inv.storedEnd = false, inv.End()
	if d := p.route.Load().driver; d != nil {
		d.Written()
	}
	return nil
}

// awaitCommitted waits until the records of an inventory's leadership below end are committed.
func (p *Partition) awaitCommitted(ctx context.Context, inv *inventory, end record.Offset) error {
	return p.await(ctx, func() (bool, error) {
		if done := p.HighWatermark() >= end; p.holds(inv) { // in this order, because the next leader has another high watermark
			return done, nil
		}
		return false, errOutdated
	})
}
