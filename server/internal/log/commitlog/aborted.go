package commitlog

import (
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/stream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/txnstate"
	"github.com/trunkline-mq/trunkline/server/internal/seeded"
)

// This file has the reads of whole batches from a log with transactions.

// directBytesMin is the size from which the batches before an aborted one are worth a fetch of their own.
const directBytesMin = 64 << 10

// committedExtent is Extent for a log with transactions. Clients skip markers, so only aborted batches need a copy.
func (f *Fetcher) committedExtent(ctx context.Context, off, end record.Offset, limit int64) (Extent, error) {
	if off >= end || f.txns.removed().Live(off, end) == int64(end-off) || seeded.Has("unfiltered-reader") {
		return f.storedExtent(ctx, off, end, limit)
	}
	direct := off // no record in [off, direct) is aborted
	if aborted, err := f.txns.tracker.NextAborted(off); err == nil && !f.route.isRemote() {
		direct = min(aborted.From, end)
	}
	if direct > off {
		e, err := f.storedExtent(ctx, off, direct, limit)
		if err == nil {
			if _, size := e.Place(); direct == end || e.End() < direct || size >= directBytesMin {
				return e, nil
			}
			e.Release()
		} else if !errors.Is(err, logio.ErrEnd) {
			return nil, err
		}
	}
	e, err := f.thinExtent(ctx, off, end, limit)
	if err != nil {
		return nil, err
	}
	if err := f.checkStart(off); err != nil {
		e.Release()
		return nil, err
	}
	return e, nil
}

// checkStart follows a look at the transactions from an offset on. These are forgotten below the start of the log.
func (f *Fetcher) checkStart(off record.Offset) error {
	if start := f.tiering.wholeLog().LogStart(); off < start {
		return fmt.Errorf("read %s@%d, the log starts at %d: %w", f.cfg.name, off, start, storage.ErrOffsetOutOfRange)
	}
	return nil
}

// View says what a DenseExtent does with aborted transactions.
type View uint8

const (
	// Marked keeps them, for a client that filters them with AbortedIn or wants them. Only the leader has this view.
	Marked View = iota
	// Committed leaves them out, so that the client needs no list. A follower's own list may be incomplete.
	Committed
	// Uncommitted keeps them, for a client that wants them, at any broker.
	Uncommitted
)

func (f *Fetcher) extentIn(ctx context.Context, view View, off *record.Offset, end record.Offset, limit int64) (Extent, error) {
	switch {
	case view == Marked:
		return f.markedExtent(ctx, off, end, limit)
	case view == Committed || !f.txns.inUse():
		return f.extent(ctx, *off, end, limit)
	}
	if err := f.awaitRemoved(ctx); err != nil {
		return nil, err
	}
	if f.removals.inUse.Load() {
		return f.liveExtent(ctx, *off, end, limit)
	}
	return f.storedExtent(ctx, *off, end, limit)
}

// markedExtent is Extent at the leader for a client that filters aborted transactions itself. It advances *off over
// those whose marker is lost.
func (f *Fetcher) markedExtent(ctx context.Context, off *record.Offset, end record.Offset, limit int64) (Extent, error) {
	if t := f.tiering.coldAt(*off); t != nil {
		e, err := t.extent(ctx, stream.Bounds{Offset: *off, End: end, Limit: limit}, true)
		return f.counted(e, false), err
	}
	if !f.txns.inUse() {
		return f.extent(ctx, *off, end, limit)
	}
	hasRemovals := f.removals.inUse.Load()
	if err := f.awaitRemoved(ctx); err != nil {
		return nil, err
	}
	if hasRemovals {
		return f.liveExtent(ctx, *off, end, limit)
	}
	for {
		unmarked, err := f.txns.tracker.NextUnmarked(*off)
		if err != nil {
			return nil, err
		}
		if unmarked.From > *off {
			e, err := f.storedExtent(ctx, *off, min(end, unmarked.From), limit)
			if err == nil && f.tiering.IsCold(*off) { // it may be from the bucket, without its aborted records
				e.Release()
				return nil, logio.ErrMoved
			}
			return e, err
		}
		*off = unmarked.To
	}
}

// AbortedIn returns the aborted transactions that overlap a DenseExtent with the offsets [from, end), which must end at
// or below the read bound. After logio.ErrMoved, read the extent again.
func (f *Fetcher) AbortedIn(ctx context.Context, from, end record.Offset) ([]txnstate.Aborted, error) {
	if t := f.tiering.coldAt(from); t != nil {
		return t.cold.AbortedIn(ctx, from, end)
	}
	if f.cfg.isTiered() && f.route.isRemote() {
		return nil, notLeader(f.cfg.address)
	}
	if !f.txns.inUse() {
		return nil, nil
	}
	if f.removals.inUse.Load() && end <= f.watermark.readBound() { // the extent has no aborted records, and may lack their markers
		return nil, nil
	}
	all, err := f.txns.tracker.AbortedIn(from, end)
	if f.tiering.IsCold(from) { // the tracker may have forgotten them
		return nil, logio.ErrMoved
	}
	if err != nil || f.route.isRemote() || f.txns.lacksState() || end > f.watermark.readBound() { // the log was cut meanwhile
		return nil, notLeader(f.cfg.address)
	}
	if err := f.checkStart(from); err != nil {
		return nil, err
	}
	return all, nil
}

// PurgedMarkers returns the offset below which the cleaner may have purged markers. If it changes between DenseExtent
// and AbortedIn, the extent may be from a replaced segment whose aborted transactions are forgotten.
func (f *Fetcher) PurgedMarkers() record.Offset {
	if f.removals.inUse.Load() {
		return math.MaxInt64
	}
	if progress := f.cleaning.progress.Load(); progress != nil && f.txns.inUse() {
		return progress.Purged
	}
	return 0
}

// Aborted returns the offsets of aborted batches. They are complete below Limit.
func (o *LocalReplica) Aborted() (txnstate.Ranges, error) {
	if !o.part.UsesTransactions() {
		return nil, nil
	}
	all, err := o.part.txns.tracker.Aborted()
	if err != nil {
		return nil, err
	}
	return all, o.check()
}

// ForgetAborted must succeed before markers below an offset are purged. All aborted batches below it must be empty by
// then, and all committed ones must have lost their transactional flag.
func (o *LocalReplica) ForgetAborted(below record.Offset) error {
	o.part.writeMu.Lock()
	defer o.part.writeMu.Unlock()
	if err := o.check(); err != nil || !o.part.UsesTransactions() {
		return err
	}
	return o.part.txns.tracker.ForgetAborted(below)
}
