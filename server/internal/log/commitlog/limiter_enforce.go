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
func (lim *limiter) catchUp(ctx context.Context, inv *inventory) error {
	rules := lim.rulesFor(inv.Rules())
	note := limits.Note{}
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
	lacksSubjects := !inv.bySubject && (rules.BySubject() || lim.bySubject.Load())
	lacksSizes := rules.MaxBytes > 0 && note.Estimated > start
	wasClockSet := inv.wasClockSet()
	if wasClockSet && lim.removals.shown.Position() != lim.removals.stored.Position() { // expired messages must not return
		inv.mustStore = true
	}
	if !ok || lacksSubjects || lacksSizes || wasClockSet {
		if ok && inv.mustStore && lim.inventory.Load() == inv { // the next inventory would lack these removals
			if err := lim.store(ctx, inv); err != nil {
				return err
			}
		}
		lim.inventory.Store(nil)
		return errOutdated
	}
	if err := lim.addDecided(ctx, inv); err != nil {
		return err
	}
	now := inv.clock.now()
	if changed { // messages that the former rules have removed must not return
		until := now
		if lim.inventory.Load() != inv {
			// The inventory is new, so the former rules may have ended long ago. If they had expired messages after
			// this time, the last leader would have stored that.
			until = min(now, note.Stored+2*storeEvery.Milliseconds())
		}
		if err := lim.enforce(ctx, inv, until); err != nil {
			return err
		}
		inv.mu.Lock()
		if inv.Rules().Restoring {
			inv.EndRestore(inv.clock.Late().UnixMilli())
		}
		inv.SetRules(rules, end)
		inv.mu.Unlock()
		inv.mustStore = inv.exact
	}
	return lim.enforce(ctx, inv, now)
}

// enforce removes what the limits demand at a time in milliseconds, and reads the old records that the inventory needs
// for that. The caller holds writeMu.
func (lim *limiter) enforce(ctx context.Context, inv *inventory, now int64) error {
	defer lim.show(inv)
	if end := inv.RollsUp(); end > 0 {
		if err := lim.scan(ctx, inv, lim.removals.visible(), removal.Range{From: inv.start, To: end}, inv.RollUp); err != nil {
			return err
		}
		inv.RolledUp()
		inv.mustStore = true // a rebuild would apply the limits to later records first
	}
	for {
		inv.mu.Lock()
		inv.Limit()
		inv.SetClockLag(now - inv.clock.Early().UnixMilli())
		inv.due = inv.Expire(now)
		lapsed := inv.Lapsed()
		from, wants := inv.Wants()
		inv.mu.Unlock()
		if len(lapsed) > 0 {
			lim.noteMarkers(ctx, inv, lapsed)
		}
		if !wants {
			return nil
		}
		more := true
		err := lim.scan(ctx, inv, lim.removals.visible(), removal.Range{From: from, To: inv.End()}, func(off record.Offset, r *record.Record) bool {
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
func (lim *limiter) noteMarkers(ctx context.Context, inv *inventory, lapsed []record.Offset) {
	slices.Sort(lapsed)
	err := lim.scan(ctx, inv, offsetList(lapsed), removal.Range{To: inv.End()}, func(_ record.Offset, r *record.Record) bool {
		inv.markers.add(slices.Clone(jetstream.Subject(r, lim.cfg.name.Topic)))
		return true
	})
	if err != nil {
		lim.cfg.Logger.Warn("expired messages get no markers", "partition", lim.cfg.address, "err", err)
	}
	lim.wake()
}

// store saves the removals of an inventory with its note, and makes the followers fetch them. The caller holds writeMu,
// so no record is written while store waits until all are committed.
func (lim *limiter) store(ctx context.Context, inv *inventory) error {
	inv.storedAt = time.Now()
	if err := lim.awaitCommitted(ctx, inv, lim.causesEnd(inv)); err != nil {
		return err
	}
	if files, ok := inv.log.(ReplicaLog); ok && files.Durable() < inv.End() { // otherwise a crash could leave neither the old value nor the new
		err := lim.disk.write(files.Sync)
		if err != nil {
			return err
		}
	}
	lim.show(inv)
	n := inv.Note()
	n.Stored = inv.clock.now()
	n.Markers = inv.markers.forNote()
	note, _ := json.Marshal(n) // numbers: this cannot fail
	shown, stored := &lim.removals.shown, &lim.removals.stored
	lim.watermark.mu.Lock()
	holds := lim.isCurrent(inv)
	var change []byte
	if holds {
		shown.Add([]removal.Range{{}}, nil) // the note needs a position of its own
		change = shown.Since(removal.Change(note), stored.Position())
	}
	lim.watermark.mu.Unlock()
	if !holds {
		return errOutdated
	}
	err := lim.removals.Save(change)
	if err != nil {
		return err
	}
	inv.mustStore = false
	inv.storedEnd = inv.End()
	if d := lim.route.Load().driver; d != nil {
		d.Written()
	}
	return nil
}

// awaitCommitted waits until the records of an inventory's leadership below end are committed.
func (lim *limiter) awaitCommitted(ctx context.Context, inv *inventory, end record.Offset) error {
	return lim.watchers.await(ctx, func() (bool, error) {
		if done := lim.watermark.load() >= end; lim.isCurrent(inv) { // in this order, because the next leader has another high watermark
			return done, nil
		}
		return false, errOutdated
	})
}
