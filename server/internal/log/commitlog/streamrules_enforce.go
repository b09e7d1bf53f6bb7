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
func (sr *streamRules) catchUp(ctx context.Context, inv *inventory) error {
	rules := sr.rulesFor(inv.Rules())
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
	lacksSubjects := !inv.bySubject && (rules.BySubject() || sr.bySubject.Load())
	lacksSizes := rules.MaxBytes > 0 && note.Estimated > start
	wasClockSet := inv.wasClockSet()
	if wasClockSet && sr.removals.shown.Position() != sr.removals.stored.Position() { // expired messages must not return
		inv.mustStore = true
	}
	if !ok || lacksSubjects || lacksSizes || wasClockSet {
		if ok && inv.mustStore && sr.inventory.Load() == inv { // the next inventory would lack these removals
			if err := sr.store(ctx, inv); err != nil {
				return err
			}
		}
		sr.inventory.Store(nil)
		return errOutdated
	}
	if err := sr.addDecided(ctx, inv); err != nil {
		return err
	}
	now := inv.clock.now()
	if changed { // messages that the former rules have removed must not return
		until := now
		if sr.inventory.Load() != inv {
			// The inventory is new, so the former rules may have ended long ago. If they had expired messages after
			// this time, the last leader would have stored that.
			until = min(now, note.Stored+2*storeEvery.Milliseconds())
		}
		if err := sr.enforce(ctx, inv, until); err != nil {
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
	return sr.enforce(ctx, inv, now)
}

// enforce removes what the limits demand at a time in milliseconds, and reads the old records that the inventory needs
// for that. The caller holds writeMu.
func (sr *streamRules) enforce(ctx context.Context, inv *inventory, now int64) error {
	defer sr.show(inv)
	if end := inv.RollsUp(); end > 0 {
		if err := sr.scan(ctx, inv, sr.removals.visible(), removal.Range{From: inv.start, To: end}, inv.RollUp); err != nil {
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
			sr.noteMarkers(ctx, inv, lapsed)
		}
		if !wants {
			return nil
		}
		more := true
		err := sr.scan(ctx, inv, sr.removals.visible(), removal.Range{From: from, To: inv.End()}, func(off record.Offset, r *record.Record) bool {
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
func (sr *streamRules) noteMarkers(ctx context.Context, inv *inventory, lapsed []record.Offset) {
	err := sr.scan(ctx, inv, offsetList(lapsed), removal.Range{To: inv.End()}, func(_ record.Offset, r *record.Record) bool {
		inv.markers.add(slices.Clone(jetstream.Subject(r, sr.cfg.name.Topic)))
		return true
	})
	if err != nil {
		sr.cfg.Logger.Warn("expired messages get no markers", "partition", sr.cfg.address, "err", err)
	}
	sr.wake()
}

// store saves the removals of an inventory with its note, and makes the followers fetch them. The caller holds writeMu,
// so no record is written while store waits until all are committed.
func (sr *streamRules) store(ctx context.Context, inv *inventory) error {
	inv.storedAt = time.Now()
	if err := sr.awaitCommitted(ctx, inv, sr.causesEnd(inv)); err != nil {
		return err
	}
	if files, ok := inv.log.(ReplicaLog); ok && files.Durable() < inv.End() { // otherwise a crash could leave neither the old value nor the new
		err := sr.disk.write(files.Sync)
		if err != nil {
			return err
		}
	}
	sr.show(inv)
	n := inv.Note()
	n.Stored = inv.clock.now()
	n.Markers = inv.markers.forNote()
	note, _ := json.Marshal(n) // numbers: this cannot fail
	shown, stored := &sr.removals.shown, &sr.removals.stored
	sr.watermark.mu.Lock()
	holds := sr.isCurrent(inv)
	var change []byte
	if holds {
		shown.Add([]removal.Range{{}}, nil) // the note needs a position of its own
		change = shown.Since(removal.Change(note), stored.Position())
	}
	sr.watermark.mu.Unlock()
	if !holds {
		return errOutdated
	}
	err := sr.removals.Save(change)
	if err != nil {
		return err
	}
	inv.mustStore = false
	inv.storedEnd = inv.End()
	if d := sr.route.Load().driver; d != nil {
		d.Written()
	}
	return nil
}

// awaitCommitted waits until the records of an inventory's leadership below end are committed.
func (sr *streamRules) awaitCommitted(ctx context.Context, inv *inventory, end record.Offset) error {
	return sr.watchers.await(ctx, func() (bool, error) {
		if done := sr.watermark.load() >= end; sr.isCurrent(inv) { // in this order, because the next leader has another high watermark
			return done, nil
		}
		return false, errOutdated
	})
}
