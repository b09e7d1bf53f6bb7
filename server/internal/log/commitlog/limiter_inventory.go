package commitlog

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/logio"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/limits"
	"github.com/trunkline-mq/trunkline/server/internal/log/point"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
)

// inventory is the limiter's state during one leadership. The holder of writeMu changes it, with mu held. Others read
// it with mu held. The turns of schedules are taken and retried with only mu held.
type inventory struct {
	mu sync.RWMutex
	*limits.Inventory
	due    int64 // when the next message expires, in milliseconds
	start  record.Offset
	damage *logio.CorruptError // the last damage that a scan has found

	// Immutable.
	exact     bool // false: it only finds the last messages of subjects, and removes nothing
	bySubject bool
	clock     inventoryClock
	inventorySource

	points  point.Index
	pending pendingRemovals
	markers markers
	// requested counts the removals that do not follow from the log. confirmed counts those that all in-sync replicas
	// have stored.
	requested, confirmed atomic.Int64

	// Guarded by writeMu.
	trial     limits.Trial
	scanner   recordScanner
	mustStore bool // the removals must be stored before the next record
	storedEnd record.Offset
	storedAt  time.Time
}

// inventorySource identifies the records of an inventory.
type inventorySource struct {
	log         Log
	since       record.Epoch // of the leadership
	truncations uint64
	// Below storedOutcomes, the stored removals say which records are aborted. The log may have lost markers in a repair.
	storedOutcomes record.Offset
}

// errOutdated means that the inventory must be built again, or that the leadership has ended.
var errOutdated = fmt.Errorf("%w any more, or its log has changed", ErrNotLeader)

// currentInventory returns the inventory if it is that of the present leadership and log, or nil.
func (lim *limiter) currentInventory() *inventory {
	if inv := lim.inventory.Load(); inv != nil && lim.isCurrent(inv) {
		return inv
	}
	return nil
}

// isCurrent reports whether inv belongs to the present leadership, log and kind of stream.
func (lim *limiter) isCurrent(inv *inventory) bool {
	r := lim.route.Load()
	sameLeadership := r.role == roleLeading && r.log == inv.log && r.since == inv.since
	return sameLeadership && lim.watermark.truncations.Load() == inv.truncations && inv.exact == (lim.cfg.settings().Limits != nil)
}

// rulesFor returns the rules that apply now. before has an inventory's rules so far, and may be nil. These rules stay
// while the settings may be old, as after a recovery of the metadata.
func (lim *limiter) rulesFor(before *limits.Rules) limits.Rules {
	switch rules := lim.cfg.settings().Limits; {
	case rules == nil:
		return limits.Rules{PerSubject: 1}
	case before != nil && *rules != *before && lim.cfg.KeepLimits != nil && lim.cfg.KeepLimits():
		return *before
	default:
		return *rules
	}
}

// countedBytesMax is the size of the largest log that is read only to count the bytes of its messages.
const countedBytesMax = 256 << 20

// loadInventory fills an inventory from the stored removals, and returns their set.
func (lim *limiter) loadInventory(inv *inventory, txns *outcomes) (*removal.Feed, error) {
	l := inv.log
	start, end := l.LogStart(), l.End()
	note := limits.Note{Rules: lim.rulesFor(nil)}
	known := new(removal.Feed)
	if inv.exact {
		if err := lim.removals.Check(l); err != nil {
			return nil, err
		}
		known = lim.removals.stored.Fork(end)
		if text := lim.removals.stored.Note(); len(text) > 0 {
			note = (limits.Note{})
			if json.Unmarshal(text, &note) != nil {
				return nil, fmt.Errorf("%w: its note is not valid JSON", removal.ErrDamaged)
			}
		}
		note.Noted.From = min(note.Noted.From, end) // an unclean election reuses offsets
		if note.Noted.Time == 0 && !note.Rules.Restoring {
			lim.beginArrivals(&note, l, len(lim.removals.stored.Note()) == 0)
		}
		if len(lim.removals.stored.Note()) == 0 && !lim.cfg.settings().HasStoredRemovals { // the records are older than all rules
			note.RollupsFrom = end
			note.TTLsFrom = end
			note.Schedules.From = end
		}
		if !note.Rules.Restoring {
			note.Schedules = note.Schedules.Below(end)
		}
		note.TTLsFrom = max(note.TTLsFrom, lim.cfg.settings().TTLsFrom[lim.cfg.name.ID])
	}
	inv.storedOutcomes = min(note.End, txns.decided)
	next := lim.rulesFor(&note.Rules)
	bySubject := note.Rules.BySubject() || next.BySubject() || lim.bySubject.Load()
	mustCount := bySubject || next.MaxBytes > 0 && note.Estimated > known.Next(start)
	known.Add(txns.hiddenFrom(max(start, inv.storedOutcomes)), nil)
	if mustCount || note.End > txns.decided || known.Next(0) < start || note.End == 0 {
		note.End = start
		note.Bytes = 0
		note.Estimated = 0
		if size := l.Stats().Bytes; !mustCount && next.MaxBytes == 0 && size > countedBytesMax && start < txns.unreadEnd() {
			note.End = txns.unreadEnd()
			note.Estimated = note.End
			note.SizeEach = size / int64(end-start)
			note.Bytes = note.SizeEach * known.Live(start, note.End)
		}
	}
	known.Add([]removal.Range{{To: start}}, nil)
	inv.Inventory = limits.New(lim.cfg.name.Topic, note, &known.Set, bySubject)
	return known, nil
}

// buildInventory reads the log, and makes the result the inventory of the partition. Writers and readers wait meanwhile.
func (lim *limiter) buildInventory(ctx context.Context, r *route) error {
	source := inventorySource{log: r.log, since: r.since, truncations: lim.watermark.truncations.Load()}
	inv := &inventory{inventorySource: source, exact: lim.cfg.settings().Limits != nil, start: r.log.LogStart()}
	if down := r.log.Stats().Down; down != nil {
		return down
	}
	txns, err := lim.awaitOutcomes(ctx, inv)
	if err != nil {
		return err
	}
	known, err := lim.loadInventory(inv, &txns)
	if err != nil {
		return err
	}
	inv.clock = inventoryClock{lim.cfg.Clock, lim.cfg.Clock.Wall(), time.Now()}
	inv.SetFound(r.log.End(), inv.clock.now())
	inv.bySubject = inv.BySubject()
	inv.markers.add(inv.Note().Markers...)
	var removed []removal.Range
	for inv.End() < txns.stable {
		if err := lim.replay(ctx, inv, &known.Set, min(txns.stable, known.Next(inv.End())+removal.RecentMax)); err != nil {
			return err
		}
		removed = inv.Take(removed[:0])
		if inv.exact {
			known.Add(removed, nil)
		}
	}
	whole := known.Whole(nil)
	lim.writeMu.Lock()
	defer lim.writeMu.Unlock()
	lim.watermark.mu.Lock()
	if !lim.isCurrent(inv) {
		err = errOutdated
	} else if inv.exact {
		err = lim.removals.shown.Apply(whole)
		inv.Rebind(&lim.removals.shown.Set)
		inv.pending.seen = inv.End()
		inv.mustStore = true
		inv.requested.Store(1)
	}
	lim.watermark.mu.Unlock()
	if err == nil {
		err = lim.catchUp(ctx, inv)
	}
	if err == nil {
		inv.RewindSchedules(inv.clock.expected())
		lim.inventory.Store(inv)
		lim.show(inv)
	}
	return err
}

// replay adds the records of the log below end to an inventory.
func (lim *limiter) replay(ctx context.Context, inv *inventory, want selection, end record.Offset) error {
	now := inv.clock.now()
	err := lim.scan(ctx, inv, want, removal.Range{From: inv.End(), To: end}, func(off record.Offset, r *record.Record) bool {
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

// awaitInventory waits until the leader has an inventory, with subjects if the partition needs them.
func (lim *limiter) awaitInventory(ctx context.Context) (inv *inventory, _ error) {
	woken := false
	err := lim.watchers.await(ctx, func() (bool, error) {
		inv = lim.currentInventory()
		if inv != nil && (inv.bySubject || !lim.bySubject.Load()) {
			return true, nil
		}
		if lim.route.isRemote() {
			return false, ErrNotLeader
		}
		if err := lim.buildErr.Load(); err != nil {
			return false, *err
		}
		if !woken {
			woken = true
			lim.wake()
		}
		return false, nil
	})
	return inv, err
}

// lacksInventory reports whether readers must wait, because the leader does not know yet which records are removed.
func (lim *limiter) lacksInventory() bool {
	return lim.cfg.settings().Limits != nil && !lim.route.isRemote() && lim.currentInventory() == nil
}

// lockInventory takes writeMu, and returns the inventory as it is now. That is nil if the partition needs none. After
// an error, it does not hold writeMu.
func (lim *limiter) lockInventory(ctx context.Context, needed bool) (*inventory, error) {
	for {
		err := lim.writeMu.lockAsLeader(ctx)
		if err != nil {
			return nil, err
		}
		if inv := lim.currentInventory(); inv != nil {
			err = lim.catchUp(ctx, inv)
			if err == nil {
				return inv, nil
			} else if !errors.Is(err, errOutdated) {
				lim.writeMu.Unlock()
				return nil, err
			}
		}
		if !needed && lim.cfg.settings().Limits == nil {
			return nil, nil
		}
		lim.writeMu.Unlock()
		if _, err := lim.awaitInventory(ctx); err != nil {
			return nil, err
		}
	}
}

// awaitRemovals waits until this leader knows which records are removed.
func (lim *limiter) awaitRemovals(ctx context.Context) error {
	if !lim.lacksInventory() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, lim.cfg.PublishTimeout)
	defer cancel()
	_, err := lim.awaitInventory(ctx)
	return err
}

// freshInventory calls look with the inventory as it is now, and returns it. While the disk hangs, it may still have
// expired messages.
func (lim *limiter) freshInventory(ctx context.Context, look func(*inventory)) (*inventory, error) {
	if !lim.writeMu.awaitUnlock(ctx) {
		if inv := lim.currentInventory(); inv != nil && lim.lacksOnlyExpiry(inv) {
			inv.mu.RLock()
			defer inv.mu.RUnlock()
			look(inv)
			return inv, nil
		}
	}
	inv, err := lim.lockInventory(ctx, true)
	if err == nil {
		look(inv)
		lim.writeMu.Unlock()
	}
	return inv, err
}

func (lim *limiter) lacksOnlyExpiry(inv *inventory) bool {
	start := inv.log.LogStart()
	inv.mu.RLock()
	defer inv.mu.RUnlock()
	hasSubjects := inv.bySubject || !lim.bySubject.Load()
	return hasSubjects && lim.removals.visible().Next(inv.start) >= start && *inv.Rules() == lim.rulesFor(inv.Rules())
}

// requireSubjects makes the inventory keep the subjects of messages from now on. At the leader it waits for that
// inventory, so that the writer stays free for other records.
func (lim *limiter) requireSubjects() error {
	lim.bySubject.Store(true)
	if inv := lim.currentInventory(); inv != nil && inv.bySubject || lim.route.isRemote() {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), lim.cfg.PublishTimeout)
	defer cancel()
	_, err := lim.awaitInventory(ctx)
	if errors.Is(err, ErrNotLeader) {
		return nil
	}
	return err
}
