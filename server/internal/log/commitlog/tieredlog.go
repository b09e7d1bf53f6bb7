package commitlog

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/stream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
	"github.com/trunkline-mq/trunkline/server/internal/log/txnstate"
)

// tieredLog is the Log that readers get from the leader of a tiered partition. The writer, replication and the trackers
// keep the local log.
type tieredLog struct {
	isSealed bool // a release has ended all writes, also those of markers; guarded by core.writeMu

	lent
	cold *tier.Log
	cfg  *config
	txns *Transactions
	term tierTerm

	began time.Time
	tried chan struct{} // closed after the first attempt to load the manifest
	due   chan struct{} // one element: there is a backlog
	stop  context.CancelFunc

	completed atomic.Pointer[hidePass] // the last for which hideCold has succeeded
	hideAt    atomic.Int64             // the time of its next attempt, in nanoseconds after began
}

func newTieredLog(l tierLeader, stop context.CancelFunc) *tieredLog {
	return &tieredLog{
		lent: l.term.files, cold: l.cfg.Bucket.Open(l.cfg.name, l.term.identity, l.term.files.Log, l),
		cfg: &l.cfg, txns: l.txns, term: l.term,
		began: time.Now(), tried: make(chan struct{}), due: make(chan struct{}, 1), stop: stop,
	}
}

// wholeLog returns the leader's log, including the records in the bucket.
func (tr *Tiering) wholeLog() Log {
	_, l := tr.readersRoute()
	return l
}

// readersRoute returns the route, and its log for readers.
func (tr *Tiering) readersRoute() (*route, Log) {
	for {
		r := tr.route.Load()
		t := tr.leaderLog()
		switch {
		case tr.route.Load() != r: // a former leader's local log would seem to be the whole one
		case t != nil:
			return r, t
		default:
			return r, r.log
		}
	}
}

func (t *tieredLog) LogStart() record.Offset { return t.cold.Start() }

// Aged is also true for a segment that is too large to wait for the next append, such as one from before tier=on.
func (t *tieredLog) Aged() bool {
	size, limit := t.ActiveBytes()
	return size > limit || t.lent.Aged() || t.cold.CrowdsDisk()
}

func (t *tieredLog) RollAged(ctx context.Context) error { return t.RollIf(ctx, t.Aged) }

// Stats counts the objects before the local log as segments.
func (t *tieredLog) Stats() logio.Stats {
	s := t.lent.Stats()
	bytes, objects := t.cold.Cold(s.LogStart)
	s.LogStart = min(s.LogStart, t.cold.Start())
	s.Bytes += bytes
	s.Segments += objects
	return s
}

func (t *tieredLog) FirstSince(ctx context.Context, ms int64) record.Offset {
	return t.cold.FirstSince(ctx, ms)
}

func (t *tieredLog) Epochs(ctx context.Context) ([]storage.EpochStart, error) {
	return t.cold.Epochs(ctx)
}

func (t *tieredLog) AgeOf(off record.Offset) storage.Age {
	if m := t.cold.Manifest(); m != nil && t.cold.IsCold(off) && len(m.From(off)) > 0 {
		age := max(time.Since(time.UnixMilli(m.From(off)[0].Written)), 0)
		return storage.Age{First: age, Last: age}
	}
	return t.lent.AgeOf(off)
}

func (t *tieredLog) Reader(ctx context.Context, from record.Offset) (Reader, error) {
	t.awaitManifest(ctx) // the manifest may show that a local segment lacks records
	r, err := t.cold.NewReader(ctx, from)
	if err != nil {
		return nil, err
	}
	return r, nil
}

func (t *tieredLog) Extent(ctx context.Context, off, end record.Offset, limit int64) (Extent, error) {
	return t.extent(ctx, stream.Bounds{Offset: off, End: end, Limit: limit}, false)
}

// extent is Extent. withAborted applies to the batches from the bucket.
func (t *tieredLog) extent(ctx context.Context, in stream.Bounds, withAborted bool) (Extent, error) {
	t.awaitManifest(ctx)
	if !t.cold.IsCold(in.Offset) {
		e, err := t.lent.Extent(ctx, in.Offset, in.End, in.Limit)
		if err == nil || !t.cold.FallsBack(in.Offset, err) {
			return e, err
		}
	}
	e, err := t.cold.Extent(ctx, in, withAborted)
	if err != nil {
		return nil, err
	}
	return e, nil
}

// coldAt returns the log if this broker reads an offset from the bucket, and otherwise nil.
func (tr *Tiering) coldAt(off record.Offset) *tieredLog {
	if t := tr.leaderLog(); t != nil && t.cold.IsCold(off) {
		return t
	}
	return nil
}

// IsCold reports whether this broker reads an offset from the bucket.
func (tr *Tiering) IsCold(off record.Offset) bool { return tr.coldAt(off) != nil }

// Prefetch starts the download for a cold offset, and reports whether a read would wait for it. Its end wakes the watchers.
func (tr *Tiering) Prefetch(off record.Offset) (isPending bool) {
	t := tr.coldAt(off)
	return t != nil && t.cold.Prefetch(off)
}

// splitLog is a Log that may have evicted records, here or at another broker.
type splitLog interface {
	LocalStart() record.Offset
	CheckStart() error
}

func (t *tieredLog) LocalStart() record.Offset { return t.lent.LogStart() }
func (t *tieredLog) CheckStart() error         { return t.cold.CheckStart() }

// CheckStart returns an error while the leader reports the start 0, because it has not read the true one from the bucket.
func (tr *Tiering) CheckStart() error {
	if l, ok := tr.wholeLog().(splitLog); ok {
		return l.CheckStart()
	}
	return nil
}

// EvictedBelow returns the start of the leader's local log, or 0 if the partition is not tiered. It works at any broker.
func (tr *Tiering) EvictedBelow() record.Offset {
	if l, ok := tr.wholeLog().(splitLog); ok {
		return l.LocalStart()
	}
	return 0
}

// KeepAborted makes a result of Records at the leader return aborted records also from the bucket.
func KeepAborted(r Reader) {
	if routed, ok := r.(*routedReader); ok {
		r = routed.Reader
	}
	if cold, ok := r.(*tier.Reader); ok {
		cold.KeepAborted()
	}
}

// deletedBelow returns an offset below which no reader gets records, for a replica whose local log has this start.
func (tr *Tiering) deletedBelow(local record.Offset) record.Offset {
	if !tr.cfg.isTiered() {
		return local
	}
	if t := tr.leaderLog(); t != nil {
		return t.cold.Start()
	}
	return 0
}

// revealShrunk keeps Partition.Removed from hiding the uploaded records that log repair has emptied.
func (t *tieredLog) revealShrunk() {
	base, next := t.cold.Shrunk()
	if next == 0 {
		return
	}
	tx := t.txns
	hasChanged := tx.tracker.Reveal(removal.Range{From: base, To: next})
	if hasChanged {
		tx.show()
	}
}

// hidePass has the values whose change makes hideCold compare again.
type hidePass struct {
	hidden     *removal.Feed // the tracker's set
	localStart record.Offset
}

// hideCold works for hideTime at once, and pauses for hidePause after an error.
const hideTime, hidePause = time.Second, 10 * time.Second

// hideCold completes Partition.Removed for the records that this replica never had, newest first. Only counts need that.
// It also shows the evicted records that this replica has hidden because it has lost them or their marker.
func (t *tieredLog) hideCold(ctx context.Context) {
	tx := t.txns
	m := t.cold.Manifest()
	if m == nil || !tx.inUse() || time.Since(t.began) < time.Duration(t.hideAt.Load()) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, hideTime)
	defer cancel()
	if tx.awaitState(ctx) != nil {
		return
	}
	hidden := tx.source.Load()
	if hidden == nil { // the wait also ends with the leadership
		return
	}
	start := t.lent.LogStart()
	pass := hidePass{hidden, start}
	if last := t.completed.Load(); last != nil && *last == pass {
		return
	}
	defer tx.show()
	var failure error
	for _, o := range slices.Backward(m.From(start - txnstate.ColdOffsets)) {
		base := max(o.Base, m.Start)
		known := int64(o.Next-base) - hidden.Live(base, o.Next)
		hidesTooFew := known < o.Hidden && t.cold.IsCold(base)
		hidesTooMany := known > o.Hidden && o.Next <= start && !o.IsHole()
		if !hidesTooFew && !hidesTooMany {
			continue
		}
		ranges, err := t.cold.HiddenAt(ctx, o.Next-1)
		if ctx.Err() != nil {
			return
		}
		failure = cmp.Or(failure, err)
		if hidesTooMany && err == nil {
			tx.tracker.ReplaceHidden(removal.Range{From: base, To: o.Next}, ranges)
		} else {
			tx.tracker.Hide(ranges)
		}
	}
	if failure != nil {
		t.hideAt.Store(int64(time.Since(t.began) + hidePause))
		return
	}
	t.completed.Store(&pass)
}
