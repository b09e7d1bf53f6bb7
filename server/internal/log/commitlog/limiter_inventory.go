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

// awaitInventory waits until the leader has an inventory, with subjects if the partition needs them.
func (p *Partition) awaitInventory(ctx context.Context) (inv *inventory, _ error) {
	woken := false
	err := p.await(ctx, func() (bool, error) {
		if inv = p.currentInventory(); inv != nil && (inv.bySubject || !p.removals.bySubject.Load()) {
			return true, nil
		}
		if p.IsRemote() {
			return false, ErrNotLeader
		}
		if err := p.removals.failure.Load(); err != nil {
			return false, *err
		}
		if !woken {
			woken = true
			p.wakeKeeper()
		}
		return false, nil
	})
	return inv, err
}

// lacksInventory reports whether readers must wait, because the leader does not know yet which records are removed.
func (p *Partition) lacksInventory() bool {
	return p.set.Load().Limits != nil && !p.IsRemote() && p.currentInventory() == nil
}

// lockInventory takes writeMu, and returns the inventory as it is now. That is nil if the partition needs none. After an error, it
// does not hold writeMu.
func (p *Partition) lockInventory(ctx context.Context, needed bool) (*inventory, error) {
	for {
		err := p.lockAsLeader(ctx)
		if err != nil {
			return nil, err
		}
		if inv := p.currentInventory(); inv != nil {
			err = p.catchUp(ctx, inv)
			if err == nil {
				return inv, nil
			} else if !errors.Is(err, errOutdated) {
				p.writeMu.Unlock()
				return nil, err
			}
		}
		if !needed && p.set.Load().Limits == nil {
			return nil, nil
		}
		p.writeMu.Unlock()
		if _, err := p.awaitInventory(ctx); err != nil {
			return nil, err
		}
	}
}

// awaitRemovals waits until this leader knows which records are removed.
func (p *Partition) awaitRemovals(ctx context.Context) error {
	if !p.lacksInventory() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, p.opt.PublishTimeout)
	defer cancel()
	_, err := p.awaitInventory(ctx)
	return err
}

// freshInventory calls look with the inventory as it is now, and returns it. While the disk hangs, it may still have expired messages.
func (p *Partition) freshInventory(ctx context.Context, look func(*inventory)) (*inventory, error) {
	if !p.awaitWrite(ctx) {
		if inv := p.currentInventory(); inv != nil && p.lacksOnlyExpiry(inv) {
			inv.mu.RLock()
			defer inv.mu.RUnlock()
			look(inv)
			return inv, nil
		}
	}
	inv, err := p.lockInventory(ctx, true)
	if err == nil {
		look(inv)
		p.writeMu.Unlock()
	}
	return inv, err
}

func (p *Partition) lacksOnlyExpiry(inv *inventory) bool {
	start := inv.log.LogStart()
	inv.mu.RLock()
	defer inv.mu.RUnlock()
	hasSubjects := inv.bySubject || !p.removals.bySubject.Load()
	return hasSubjects && p.Removed().Next(inv.start) >= start && *inv.Rules() == p.rulesFor(inv.Rules())
}
