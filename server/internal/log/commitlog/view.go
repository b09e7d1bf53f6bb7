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
	"github.com/trunkline-mq/trunkline/server/internal/log/point"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
	"github.com/trunkline-mq/trunkline/server/internal/log/view"
)

// leaderView is the view of one leadership. The holder of writeMu changes it, with mu held. Others read it with mu held.
type leaderView struct {
	mu sync.RWMutex
	*view.View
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
	trial     view.Trial
	scanner   recordScanner
	mustStore bool // before the next record
	storedEnd record.Offset
	storedAt  time.Time
}

// errViewEnded means that the view must be built again, or that the leadership has ended.
var errViewEnded = fmt.Errorf("%w any more, or its log has changed", ErrNotLeader)

// currentView returns the view if it is that of the present leadership and log, or nil.
func (p *Partition) currentView() *leaderView {
	if v := p.removals.view.Load(); v != nil && p.holds(v) {
		return v
	}
	return nil
}

func (p *Partition) holds(v *leaderView) bool {
	r := p.route.Load()
	return r.role == roleLeading && r.log == v.log && r.since == v.since && p.Truncations() == v.truncations && v.exact == (p.set.Load().Limits != nil)
}

// rulesFor returns the rules for a view that has others so far, or nil. After a recovery of the metadata, the settings may be old.
func (p *Partition) rulesFor(before *view.Rules) view.Rules {
	switch limits := p.set.Load().Limits; {
	case limits == nil:
		return view.Rules{PerSubject: 1}
	case before != nil && *limits != *before && p.opt.KeepLimits != nil && p.opt.KeepLimits():
		return *before
	default:
		return *limits
	}
}

// countedBytesMax is the size of the largest log that is read only to count the bytes of its messages.
const countedBytesMax = 256 << 20

// loadView returns a view of the stored removals, and their set.
func (p *Partition) loadView(l Log, exact bool) (*view.View, *removal.Feed, error) {
	start, end := l.LogStart(), l.End()
	note, known := view.Note{Rules: p.rulesFor(nil)}, new(removal.Feed)
	if exact {
		if err := p.CheckRemovals(l); err != nil {
			return nil, nil, err
		}
		known = p.removals.stored.Fork(end)
		if text := p.removals.stored.Note(); len(text) > 0 {
			if note = (view.Note{}); json.Unmarshal(text, &note) != nil {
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
	return view.New(p.Name.Topic, note, &known.Set, bySubject), known, nil
}

// buildView reads the log, and makes the result the view of the partition. Writers and readers wait meanwhile.
func (p *Partition) buildView(ctx context.Context, r *route) error {
	v := &leaderView{log: r.log, since: r.since, truncations: p.Truncations(), exact: p.set.Load().Limits != nil, start: r.log.LogStart()}
	if down := r.log.Stats().Down; down != nil {
		return down
	}
	var known *removal.Feed
	var err error
	if v.View, known, err = p.loadView(r.log, v.exact); err != nil {
		return err
	}
	v.bySubject = v.BySubject()
	v.markers.add(v.Note().Markers...)
	var removed []removal.Range
	for committed := p.HighWatermark(); v.End() < committed; {
		if err := p.replay(ctx, v, &known.Set, min(committed, known.Next(v.End())+removal.RecentMax)); err != nil {
			return err
		}
		if removed = v.Take(removed[:0]); v.exact {
			known.Add(removed, nil)
		}
	}
	whole := known.Whole(nil)
	p.writeMu.Lock()
	defer p.writeMu.Unlock()
	p.truncations.mu.Lock()
	if err = errViewEnded; p.holds(v) {
		if err = nil; v.exact {
			err = p.removals.shown.Apply(whole)
			v.Rebind(&p.removals.shown.Set)
			v.mustStore = true
			v.requested.Store(1)
		}
	}
	p.truncations.mu.Unlock()
	if err == nil {
		err = p.catchUp(ctx, v)
	}
	if err == nil {
		p.removals.view.Store(v)
		p.show(v)
	}
	return err
}

// replay adds the records of the log below end to a view.
func (p *Partition) replay(ctx context.Context, v *leaderView, known *removal.Set, end record.Offset) error {
	now := time.Now().UnixMilli()
	err := p.scan(ctx, v, known, removal.Range{From: v.End(), To: end}, func(off record.Offset, r *record.Record) bool {
		v.Add(off, r, now)
		return true
	})
	if err == nil {
		v.mu.Lock()
		v.Skip(end)
		v.mu.Unlock()
	}
	return err
}

// catchUp applies the changes that bypass the writer: recovered records, trims, other rules and the time. It returns
// errViewEnded if the view was dropped. The caller holds writeMu.
func (p *Partition) catchUp(ctx context.Context, v *leaderView) error {
	rules, note := p.rulesFor(v.Rules()), view.Note{}
	changed := rules != *v.Rules()
	if changed {
		note = v.Note()
	}
	start, end := v.log.LogStart(), v.log.End()
	if down := v.log.Stats().Down; down != nil {
		return down
	}
	v.mu.Lock()
	ok := v.End() <= end && (v.start == start || v.Trim(start))
	v.start = start
	v.mu.Unlock()
	if !ok || !v.bySubject && (rules.BySubject() || p.removals.bySubject.Load()) || rules.MaxBytes > 0 && note.Estimated > start {
		if ok && v.mustStore && p.removals.view.Load() == v { // the next view would lack these removals
			if err := p.store(ctx, v); err != nil {
				return err
			}
		}
		p.removals.view.Store(nil)
		return errViewEnded
	}
	if v.End() < end {
		if err := p.replay(ctx, v, p.Removed(), end); err != nil {
			return err
		}
	}
	now := time.Now().UnixMilli()
	if changed { // what the former rules have hidden must not return
		until := now
		if p.removals.view.Load() != v { // the last leader would have stored a later expiry, and the age may be raised since long
			until = min(now, note.Stored+2*storeEvery.Milliseconds())
		}
		if err := p.settle(ctx, v, until); err != nil {
			return err
		}
		v.mu.Lock()
		if v.Rules().Restoring {
			v.EndRestore(now)
		}
		v.SetRules(rules)
		v.mu.Unlock()
		v.mustStore = v.exact
	}
	return p.settle(ctx, v, now)
}

// settle removes what the limits demand at a time in milliseconds, and reads the old records that the view needs for that.
// The caller holds writeMu.
func (p *Partition) settle(ctx context.Context, v *leaderView, now int64) error {
	defer p.show(v)
	if end := v.RollsUp(); end > 0 {
		if err := p.scan(ctx, v, p.Removed(), removal.Range{From: v.start, To: end}, v.RollUp); err != nil {
			return err
		}
		v.RolledUp()
		v.mustStore = true // a rebuild would apply the limits to later records first
	}
	for {
		v.mu.Lock()
		v.Limit()
		v.due = v.Expire(now)
		lapsed := v.Lapsed()
		from, wants := v.Wants()
		v.mu.Unlock()
		if len(lapsed) > 0 {
			p.noteMarkers(ctx, v, lapsed)
		}
		if !wants {
			return nil
		}
		more := true
		err := p.scan(ctx, v, p.Removed(), removal.Range{From: from, To: v.End()}, func(off record.Offset, r *record.Record) bool {
			more = v.Fill(off, r)
			return more
		})
		if err != nil {
			return err
		}
		if more {
			v.mu.Lock()
			v.Fill(v.End(), nil)
			v.mu.Unlock()
		}
	}
}

// noteMarkers reads the subjects of expired messages, while the log still has them.
func (p *Partition) noteMarkers(ctx context.Context, v *leaderView, lapsed []record.Offset) {
	slices.Sort(lapsed)
	err := p.scan(ctx, v, offsetList(lapsed), removal.Range{To: v.End()}, func(_ record.Offset, r *record.Record) bool {
		v.markers.add(slices.Clone(jetstream.Subject(r, p.Name.Topic)))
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

// store saves the removals of a view with its note, and makes the followers fetch them. The caller holds writeMu, so no
// record is written while store waits until all are committed.
func (p *Partition) store(ctx context.Context, v *leaderView) error {
	v.storedAt = time.Now()
	if err := p.awaitCommitted(ctx, v, v.End()); err != nil {
		return err
	}
	if files, ok := v.log.(ReplicaLog); ok && files.Durable() < v.End() { // otherwise a crash could leave neither the old value nor the new
		err := p.watchWrite(files.Sync)
		if err != nil {
			return err
		}
	}
	p.show(v)
	n := v.Note()
	n.Stored = time.Now().UnixMilli()
	n.Markers = v.markers.forNote()
	note, _ := json.Marshal(n) // numbers: this cannot fail
	shown, stored := &p.removals.shown, &p.removals.stored
	p.truncations.mu.Lock()
	holds := p.holds(v)
	var change []byte
	if holds {
		shown.Add([]removal.Range{{}}, nil) // the note needs a position of its own
		change = shown.Since(removal.Change(note), stored.Position())
	}
	p.truncations.mu.Unlock()
	if !holds {
		return errViewEnded
	}
	err := p.SaveRemovals(change)
	if err != nil {
		return err
	}
	v.mustStore, v.storedEnd = false, v.End()
	if d := p.route.Load().driver; d != nil {
		d.Written()
	}
	return nil
}

// awaitCommitted waits until the records of a view's leadership below end are committed.
func (p *Partition) awaitCommitted(ctx context.Context, v *leaderView, end record.Offset) error {
	return p.await(ctx, func() (bool, error) {
		if done := p.HighWatermark() >= end; p.holds(v) { // in this order, because the next leader has another high watermark
			return done, nil
		}
		return false, errViewEnded
	})
}

// errNotReady is the result of a wait for the view or for the followers that has taken too long.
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
