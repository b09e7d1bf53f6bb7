package commitlog

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/limits"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
)

// inventory is the state of streamRules during one leadership. The holder of writeMu changes it, with mu held. Others read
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

	trimmedAt time.Time // used only by the loop
}

// inventorySource identifies the records of an inventory.
type inventorySource struct {
	logVersion
	// Below storedOutcomes, the stored removals say which records are aborted. The log may have lost markers in a repair.
	storedOutcomes record.Offset
}

// errOutdated means that the inventory must be built again, or that the leadership has ended.
var errOutdated = fmt.Errorf("%w any more, or its log has changed", ErrNotLeader)

// currentInventory returns the inventory if it is that of the present leadership and log, or nil.
func (sr *streamRules) currentInventory() *inventory {
	if inv := sr.inventory.Load(); inv != nil && sr.isCurrent(inv) {
		return inv
	}
	return nil
}

// isCurrent reports whether inv belongs to the present leadership, log and kind of stream.
func (sr *streamRules) isCurrent(inv *inventory) bool {
	return sr.isLeading(inv.logVersion) && inv.exact == (sr.cfg.settings().Limits != nil)
}

// rulesFor returns the rules that apply now. before has an inventory's rules so far, and may be nil. These rules stay
// while the settings may be old, as after a recovery of the metadata.
func (sr *streamRules) rulesFor(before *limits.Rules) limits.Rules {
	switch rules := sr.cfg.settings().Limits; {
	case rules == nil:
		return limits.Rules{PerSubject: 1}
	case before != nil && *rules != *before && sr.cfg.KeepLimits != nil && sr.cfg.KeepLimits():
		return *before
	default:
		return *rules
	}
}

// countedBytesMax is the size of the largest log that is read only to count the bytes of its messages.
const countedBytesMax = 256 << 20

// loadInventory fills an inventory from the stored removals, and returns their set.
func (sr *streamRules) loadInventory(inv *inventory, txns *outcomes) (*removal.Feed, error) {
	l := inv.log
	start, end := l.LogStart(), l.End()
	note := limits.Note{Rules: sr.rulesFor(nil)}
	known := new(removal.Feed)
	if inv.exact {
		if err := sr.removals.Check(l); err != nil {
			return nil, err
		}
		known = sr.removals.stored.Fork(end)
		if text := sr.removals.stored.Note(); len(text) > 0 {
			note = (limits.Note{})
			if json.Unmarshal(text, &note) != nil {
				return nil, fmt.Errorf("%w: its note is not valid JSON", removal.ErrDamaged)
			}
		}
		note.Noted.From = min(note.Noted.From, end) // an unclean election reuses offsets
		if note.Noted.Time == 0 && !note.Rules.Restoring {
			sr.beginArrivals(&note, l, len(sr.removals.stored.Note()) == 0)
		}
		if len(sr.removals.stored.Note()) == 0 && !sr.cfg.settings().HasStoredRemovals { // the records are older than all rules
			note.RollupsFrom = end
			note.TTLsFrom = end
			note.Schedules.From = end
		}
		if !note.Rules.Restoring {
			note.Schedules = note.Schedules.Below(end)
		}
		note.TTLsFrom = max(note.TTLsFrom, sr.cfg.settings().TTLsFrom[sr.cfg.name.ID])
	}
	inv.storedOutcomes = min(note.End, txns.decided)
	next := sr.rulesFor(&note.Rules)
	bySubject := note.Rules.BySubject() || next.BySubject() || sr.bySubject.Load()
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
	inv.Inventory = limits.New(sr.cfg.name.Topic, note, &known.Set, bySubject)
	return known, nil
}

// buildInventory reads the log, and makes the result the inventory of the partition. Writers and readers wait meanwhile.
func (sr *streamRules) buildInventory(ctx context.Context, r *route) error {
	source := inventorySource{logVersion: sr.versionOf(r)}
	inv := &inventory{inventorySource: source, exact: sr.cfg.settings().Limits != nil, start: r.log.LogStart()}
	if down := r.log.Stats().Down; down != nil {
		return down
	}
	txns, err := sr.awaitOutcomes(ctx, inv)
	if err != nil {
		return err
	}
	known, err := sr.loadInventory(inv, &txns)
	if err != nil {
		return err
	}
	inv.clock = inventoryClock{sr.cfg.Clock, sr.cfg.Clock.Wall(), time.Now()}
	inv.SetFound(r.log.End(), inv.clock.now())
	inv.bySubject = inv.BySubject()
	if err := sr.resumeMarkers(ctx, inv, &known.Set, txns.stable); err != nil {
		return err
	}
	var removed []removal.Range
	for inv.End() < txns.stable {
		if err := sr.replay(ctx, inv, &known.Set, min(txns.stable, known.Next(inv.End())+removal.RecentMax)); err != nil {
			return err
		}
		removed = inv.Take(removed[:0])
		if inv.exact {
			known.Add(removed, nil)
		}
	}
	whole := known.Whole(nil)
	sr.writeMu.Lock()
	defer sr.writeMu.Unlock()
	sr.watermark.mu.Lock()
	if !sr.isCurrent(inv) {
		err = errOutdated
	} else if inv.exact {
		err = sr.removals.shown.Apply(whole)
		inv.Rebind(&sr.removals.shown.Set)
		inv.pending.seen = inv.End()
		inv.mustStore = true
		inv.requested.Store(1)
	}
	sr.watermark.mu.Unlock()
	if err == nil {
		err = sr.catchUp(ctx, inv)
	}
	if err == nil {
		inv.RewindSchedules(inv.clock.expected())
		sr.inventory.Store(inv)
		sr.show(inv)
	}
	return err
}

// replay adds the records of the log below end to an inventory.
func (sr *streamRules) replay(ctx context.Context, inv *inventory, want selection, end record.Offset) error {
	now := inv.clock.now()
	err := sr.scan(ctx, inv, want, removal.Range{From: inv.End(), To: end}, func(off record.Offset, r *record.Record) bool {
		sr.republishing.beforeAdd(inv, off, r)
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
func (sr *streamRules) awaitInventory(ctx context.Context) (inv *inventory, _ error) {
	woken := false
	err := sr.watchers.await(ctx, func() (bool, error) {
		inv = sr.currentInventory()
		if inv != nil && (inv.bySubject || !sr.bySubject.Load()) {
			return true, nil
		}
		if sr.route.isRemote() {
			return false, ErrNotLeader
		}
		if err := sr.buildErr.Load(); err != nil {
			return false, *err
		}
		if !woken {
			woken = true
			sr.wake()
		}
		return false, nil
	})
	return inv, err
}

// lacksInventory reports whether readers must wait, because the leader does not know yet which records are removed.
func (sr *streamRules) lacksInventory() bool {
	return sr.cfg.settings().Limits != nil && !sr.route.isRemote() && sr.currentInventory() == nil
}

// lockInventory takes writeMu, and returns the inventory as it is now. That is nil if the partition needs none. After
// an error, it does not hold writeMu.
func (sr *streamRules) lockInventory(ctx context.Context, needed bool) (*inventory, error) {
	for {
		err := sr.writeMu.lockAsLeader(ctx)
		if err != nil {
			return nil, err
		}
		if inv := sr.currentInventory(); inv != nil {
			err = sr.catchUp(ctx, inv)
			if err == nil {
				return inv, nil
			} else if !errors.Is(err, errOutdated) {
				sr.writeMu.Unlock()
				return nil, err
			}
		}
		if !needed && sr.cfg.settings().Limits == nil {
			return nil, nil
		}
		sr.writeMu.Unlock()
		if _, err := sr.awaitInventory(ctx); err != nil {
			return nil, err
		}
	}
}

// awaitRemovals waits until this leader knows which records are removed.
func (sr *streamRules) awaitRemovals(ctx context.Context) error {
	if !sr.lacksInventory() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, sr.cfg.PublishTimeout)
	defer cancel()
	_, err := sr.awaitInventory(ctx)
	return err
}

// freshInventory calls look with the inventory as it is now, and returns it. While the disk hangs, it may still have
// expired messages.
func (sr *streamRules) freshInventory(ctx context.Context, look func(*inventory)) (*inventory, error) {
	if !sr.writeMu.awaitUnlock(ctx) {
		if inv := sr.currentInventory(); inv != nil && sr.lacksOnlyExpiry(inv) {
			inv.mu.RLock()
			defer inv.mu.RUnlock()
			look(inv)
			return inv, nil
		}
	}
	inv, err := sr.lockInventory(ctx, true)
	if err == nil {
		look(inv)
		sr.writeMu.Unlock()
	}
	return inv, err
}

func (sr *streamRules) lacksOnlyExpiry(inv *inventory) bool {
	start := inv.log.LogStart()
	inv.mu.RLock()
	defer inv.mu.RUnlock()
	hasSubjects := inv.bySubject || !sr.bySubject.Load()
	return hasSubjects && sr.removals.visible().Next(inv.start) >= start && *inv.Rules() == sr.rulesFor(inv.Rules())
}

// requireSubjects makes the inventory keep the subjects of messages from now on. At the leader it waits for that
// inventory, so that the writer stays free for other records.
func (sr *streamRules) requireSubjects() error {
	sr.bySubject.Store(true)
	if inv := sr.currentInventory(); inv != nil && inv.bySubject || sr.route.isRemote() {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), sr.cfg.PublishTimeout)
	defer cancel()
	_, err := sr.awaitInventory(ctx)
	if errors.Is(err, ErrNotLeader) {
		return nil
	}
	return err
}
