package commitlog

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/logio"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/limits"
	"github.com/trunkline-mq/trunkline/server/internal/log/point"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
)

// inventory is the inventory of one leadership. The holder of writeMu changes it, with mu held. Others read it with mu held.
type inventory struct {
	mu sync.RWMutex
	*limits.Inventory
	due    int64 // when the next message expires, in milliseconds
	start  record.Offset
	damage *logio.CorruptError // the last that was found

	// Immutable.
	exact       bool // false: it only finds the last messages of subjects, and removes nothing
	bySubject   bool
	log         Log
	since       record.Epoch
	truncations uint64

	points  point.Index
	pending pendingRemovals
	markers markers
	// requested counts the removals that do not follow from the log. All in-sync replicas have stored the first confirmed ones.
	requested, confirmed atomic.Int64

	// Guarded by writeMu.
	trial     limits.Trial
	scanner   recordScanner
	mustStore bool // before the next record
	storedEnd record.Offset
	storedAt  time.Time
}

// errOutdated means that the inventory must be built again, or that the leadership has ended.
var errOutdated = fmt.Errorf("%w any more, or its log has changed", ErrNotLeader)

// currentInventory returns the inventory if it is that of the present leadership and log, or nil.
func (p *Partition) currentInventory() *inventory {
	if inv := p.removals.inventory.Load(); inv != nil && p.holds(inv) {
		return inv
	}
	return nil
}

func (p *Partition) holds(inv *inventory) bool {
	r := p.route.Load()
	return r.role == roleLeading && r.log == inv.log && r.since == inv.since && p.Truncations() == inv.truncations && inv.exact == (p.set.Load().Limits != nil)
}

// rulesFor returns the rules for an inventory that has others so far, or nil. After a recovery of the metadata, the settings may be old.
func (p *Partition) rulesFor(before *limits.Rules) limits.Rules {
	switch rules := p.set.Load().Limits; {
	case rules == nil:
		return limits.Rules{PerSubject: 1}
	case before != nil && *rules != *before && p.opt.KeepLimits != nil && p.opt.KeepLimits():
		return *before
	default:
		return *rules
	}
}

// countedBytesMax is the size of the largest log that is read only to count the bytes of its messages.
const countedBytesMax = 256 << 20

// loadInventory returns an inventory of the stored removals, and their set.
func (p *Partition) loadInventory(l Log, exact bool) (*limits.Inventory, *removal.Feed, error) {
	start, end := l.LogStart(), l.End()
	note, known := limits.Note{Rules: p.rulesFor(nil)}, new(removal.Feed)
	if exact {
		if err := p.CheckRemovals(l); err != nil {
			return nil, nil, err
		}
		known = p.removals.stored.Fork(end)
		if text := p.removals.stored.Note(); len(text) > 0 {
			if note = (limits.Note{}); json.Unmarshal(text, &note) != nil {
				return nil, nil, fmt.Errorf("%w: its note is no JSON", removal.ErrDamaged)
			}
		}
		note.Noted.From = min(note.Noted.From, end) // an unclean election reuses offsets
		if note.Noted.Time == 0 && !note.Rules.Restoring {
			beginArrivals(&note, l, len(p.removals.stored.Note()) == 0)
		}
		if len(p.removals.stored.Note()) == 0 && !p.set.Load().HasStoredRemovals { // the records are older than all rules
			note.RollupsFrom, note.TTLsFrom = end, end
		}
		note.TTLsFrom = max(note.TTLsFrom, p.set.Load().TTLsFrom[p.Name.ID])
	}
	next := p.rulesFor(&note.Rules)
	bySubject := note.Rules.BySubject() || next.BySubject() || p.removals.bySubject.Load()
	mustCount := bySubject || next.MaxBytes > 0 && note.Estimated > known.Next(start)
	if mustCount || note.End > end || known.Next(0) < start || note.End == 0 {
		note.End, note.Bytes, note.Estimated = start, 0, 0
		if size := l.Stats().Bytes; !mustCount && next.MaxBytes == 0 && size > countedBytesMax && start < end {
			note.End, note.Estimated, note.SizeEach = end, end, size/int64(end-start)
			note.Bytes = note.SizeEach * known.Live(start, end)
		}
	}
	known.Add([]removal.Range{{To: start}}, nil)
	return limits.New(p.Name.Topic, note, &known.Set, bySubject), known, nil
}

// buildInventory reads the log, and makes the result the inventory of the partition. Writers and readers wait meanwhile.
func (p *Partition) buildInventory(ctx context.Context, r *route) error {
	inv := &inventory{log: r.log, since: r.since, truncations: p.Truncations(), exact: p.set.Load().Limits != nil, start: r.log.LogStart()}
	if down := r.log.Stats().Down; down != nil {
		return down
	}
	var known *removal.Feed
	var err error
	if inv.Inventory, known, err = p.loadInventory(r.log, inv.exact); err != nil {
		return err
	}
	inv.bySubject = inv.BySubject()
	inv.markers.add(inv.Note().Markers...)
	var removed []removal.Range
	for committed := p.HighWatermark(); inv.End() < committed; {
		if err := p.replay(ctx, inv, &known.Set, min(committed, known.Next(inv.End())+removal.RecentMax)); err != nil {
			return err
		}
		if removed = inv.Take(removed[:0]); inv.exact {
			known.Add(removed, nil)
		}
	}
	whole := known.Whole(nil)
	p.writeMu.Lock()
	defer p.writeMu.Unlock()
	p.truncations.mu.Lock()
	if err = errOutdated; p.holds(inv) {
		if err = nil; inv.exact {
			err = p.removals.shown.Apply(whole)
			inv.Rebind(&p.removals.shown.Set)
			inv.mustStore = true
			inv.requested.Store(1)
		}
	}
	p.truncations.mu.Unlock()
	if err == nil {
		err = p.catchUp(ctx, inv)
	}
	if err == nil {
		p.removals.inventory.Store(inv)
		p.show(inv)
	}
	return err
}

// replay adds the records of the log below end to an inventory.
func (p *Partition) replay(ctx context.Context, inv *inventory, known *removal.Set, end record.Offset) error {
	now := time.Now().UnixMilli()
	err := p.scan(ctx, inv, known, removal.Range{From: inv.End(), To: end}, func(off record.Offset, r *record.Record) bool {
		inv.Add(off, r, now)
		return true
	})
	if err == nil {
		inv.mu.Lock()
		inv.Skip(end)
		inv.mu.Unlock()
	}
	return err
}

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

// offsetList is a selection of ascending offsets.
type offsetList []record.Offset

// Next implements selection.
func (l offsetList) Next(from record.Offset) record.Offset {
	if i, _ := slices.BinarySearch(l, from); i < len(l) {
		return l[i]
	}
	return math.MaxInt64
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

// errNotReady is the result of a wait for the inventory or for the followers that has taken too long.
var errNotReady = errors.New("its leader is still reading the log, or waits for its followers")

// await calls check whenever readers are woken, until it returns true or an error.
func (p *Partition) await(ctx context.Context, check func() (bool, error)) error {
	if done, err := check(); done || err != nil {
		return err
	}
	woken := make(chan struct{}, 1)
	p.Watch(woken)
	defer p.Unwatch(woken)
	for {
		if done, err := check(); done || err != nil {
			return err
		}
		select {
		case <-woken:
		case <-ctx.Done():
			return errNotReady
		case <-p.removals.ctx.Done():
			return errNotReady
		}
	}
}
