package commitlog

import (
	"context"
	"errors"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Fetcher reads batches for clients. It combines what the features hide, remove or evict, and has no state of its own.
type Fetcher struct {
	*core
	txns     *Transactions
	rules    *streamRules
	tiering  *Tiering
	cleaning *cleaning
	ownCopy  func() ownCopy
}

// awaitRemoved waits until a leader on this broker has the offsets that readers leave out.
func (f *Fetcher) awaitRemoved(ctx context.Context) error {
	if err := f.rules.awaitRemovals(ctx); err != nil && !errors.Is(err, ErrNotLeader) {
		return err
	}
	return f.txns.awaitState(ctx)
}

func (f *Fetcher) records(ctx context.Context, off record.Offset) (Reader, error) {
	r, err := f.leadersRecords(ctx, off)
	if err != nil {
		return nil, err
	}
	if r.route.role == roleLeading {
		r.reads = f.cfg.Reads
	} else {
		r.Reader = &nearReader{fetcher: f, route: r.route, next: off, far: r.Reader}
	}
	return r, nil
}

func (f *Fetcher) leadersRecords(ctx context.Context, off record.Offset) (*routedReader, error) {
	if err := f.awaitRemoved(ctx); err != nil {
		return nil, err
	}
	r, l := f.tiering.readersRoute()
	source := f.versionOf(r)
	evicted := f.tiering.EvictedBelow()
	reader, err := l.Reader(ctx, off)
	if err != nil {
		return nil, f.route.readFailed(ctx, r, err)
	}
	tiered, _ := l.(*tieredLog)
	return &routedReader{Reader: reader, tiering: f.tiering, route: r, source: source, tiered: tiered, evicted: evicted}, nil
}

func (f *Fetcher) extent(ctx context.Context, off, end record.Offset, limit int64) (Extent, error) {
	if err := f.awaitRemoved(ctx); err != nil {
		return nil, err
	}
	if t := f.tiering.coldAt(off); t != nil { // aborted batches from the bucket are empty
		e, err := t.Extent(ctx, off, end, limit)
		return f.counted(e, false), err
	}
	if f.txns.inUse() {
		end = min(end, f.watermark.readBound())
	}
	if f.txns.inUse() && !f.removals.inUse.Load() {
		return f.committedExtent(ctx, off, end, limit)
	}
	return f.liveExtent(ctx, off, end, limit)
}

// liveExtent is Extent for a log whose removals, if there are any, are those of a stream.
func (f *Fetcher) liveExtent(ctx context.Context, off, end record.Offset, limit int64) (Extent, error) {
	r := f.route.Load()
	if removed := f.txns.removed(); off < min(end, removed.End()) && off >= r.log.LogStart() && removed.Live(off, end) < int64(end-off) {
		return f.thinExtent(ctx, off, end, limit)
	}
	e, err := f.storedExtent(ctx, off, end, limit)
	if err != nil {
		return nil, err
	}
	// The first batch may begin before off, which a client that has asked for @earliest does not know.
	if base, _ := e.Place(); base < min(off, f.txns.removed().End()) {
		base = max(base, r.log.LogStart())
		if f.txns.removed().Live(base, off) < int64(off-base) {
			e.Release()
			return f.thinExtent(ctx, off, end, limit)
		}
	}
	return e, nil
}

// storedExtent is Extent with the removed records.
func (f *Fetcher) storedExtent(ctx context.Context, off, end record.Offset, limit int64) (Extent, error) {
	r := f.route.Load()
	if e, err := f.ownExtent(ctx, r, off, end, limit); e != nil || err != nil {
		return f.counted(e, false), err
	}
	e, err := f.leadersExtent(ctx, off, end, limit)
	return f.counted(e, r.role != roleLeading), err
}

func (f *Fetcher) leadersExtent(ctx context.Context, off, end record.Offset, limit int64) (Extent, error) {
	r, l := f.tiering.readersRoute()
	e, err := l.Extent(ctx, off, end, limit)
	if err != nil {
		return nil, f.route.readFailed(ctx, r, err)
	}
	return e, nil
}

// counted adds an extent, which may be nil, to the broker's counts.
func (f *Fetcher) counted(e Extent, isForwarded bool) Extent {
	if e != nil {
		_, size := e.Place()
		f.cfg.Reads.add(size, isForwarded)
	}
	return e
}

// routedReader reads only as long as its route is valid. The log of a former leader can differ from the new leader's.
type routedReader struct {
	Reader
	tiering *Tiering
	route   *route
	source  logVersion
	tiered  *tieredLog  // may be nil
	reads   *ReadCounts // nil: it does not count

	evicted record.Offset // Tiering.EvictedBelow at its creation
	hasRead bool          // so the next batch may come from a buffer
}

// isCurrent reports whether readers still get the same log. A replaced tieredLog keeps its last manifest forever.
func (r *routedReader) isCurrent() bool {
	return r.tiering.route.Load() == r.route && r.tiering.current.Load() == r.tiered
}

// isOutdated reports whether a buffered batch of a transaction was evicted. Only the bucket is sure to have its outcome.
func (r *routedReader) isOutdated(b record.Batch) bool {
	return r.hasRead && b.Transactional() && b.LastOffset() >= r.evicted && b.LastOffset() < r.tiering.EvictedBelow()
}

// Next implements Reader.
func (r *routedReader) Next(ctx context.Context, end record.Offset) (record.Batch, error) {
	var begin time.Time
	for r.isCurrent() {
		b, err := r.Reader.Next(ctx, end)
		if err == nil && r.isOutdated(b) {
			break
		}
		r.hasRead = r.hasRead || err == nil
		r.reads.add(int64(len(b)), false)
		if err == nil || !r.route.isReplicated() {
			return b, err
		}
		if begin.IsZero() {
			begin = time.Now()
		}
		if !isLeaderGone(err) || !r.tiering.route.awaitRetry(ctx, r.route, begin) {
			return nil, r.tiering.route.readFailed(ctx, r.route, err)
		}
	}
	r.Idle()
	return nil, logio.ErrMoved
}
