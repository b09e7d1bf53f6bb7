package commitlog

import (
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/trunkline-mq/trunkline/internal/logio"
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
func (p *Partition) committedExtent(ctx context.Context, off, end record.Offset, limit int64) (Extent, error) {
	if off >= end || p.Removed().Live(off, end) == int64(end-off) || seeded.Has("unfiltered-reader") {
		return p.storedExtent(ctx, off, end, limit)
	}
	direct := off // no record in [off, direct) is aborted
	if aborted, err := p.txns.tracker.NextAborted(off); err == nil && !p.IsRemote() {
		direct = min(aborted.From, end)
	}
	if direct > off {
		e, err := p.storedExtent(ctx, off, direct, limit)
		if err == nil {
			if _, size := e.Place(); direct == end || e.End() < direct || size >= directBytesMin {
				return e, nil
			}
			e.Release()
		} else if !errors.Is(err, logio.ErrEnd) {
			return nil, err
		}
	}
	e, err := p.thinExtent(ctx, off, end, limit)
	if err != nil {
		return nil, err
	}
	if err := p.checkStart(off); err != nil {
		e.Release()
		return nil, err
	}
	return e, nil
}

// checkStart follows a look at the transactions from an offset on. These are forgotten below the start of the log.
func (p *Partition) checkStart(off record.Offset) error {
	if start := p.Log().LogStart(); off < start {
		return fmt.Errorf("read %s@%d, the log starts at %d: %w", p.Name, off, start, storage.ErrOffsetOutOfRange)
	}
	return nil
}

// markedExtent is Extent at the leader for a client that filters aborted transactions itself. It advances *off over
// those whose marker is lost.
func (p *Partition) markedExtent(ctx context.Context, off *record.Offset, end record.Offset, limit int64) (Extent, error) {
	if t := p.coldAt(*off); t != nil {
		return t.extent(ctx, stream.Bounds{Offset: *off, End: end, Limit: limit}, true)
	}
	if !p.UsesTransactions() {
		return p.Extent(ctx, *off, end, limit)
	}
	hasRemovals := p.HasRemovals()
	if err := p.awaitRemoved(ctx); err != nil {
		return nil, err
	}
	if hasRemovals {
		return p.liveExtent(ctx, *off, end, limit)
	}
	for {
		unmarked, err := p.txns.tracker.NextUnmarked(*off)
		if err != nil {
			return nil, err
		}
		if unmarked.From > *off {
			e, err := p.storedExtent(ctx, *off, min(end, unmarked.From), limit)
			if err == nil && p.IsCold(*off) { // it may be from the bucket, without its aborted records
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
func (p *Partition) AbortedIn(ctx context.Context, from, end record.Offset) ([]txnstate.Aborted, error) {
	if t := p.coldAt(from); t != nil {
		return t.cold.AbortedIn(ctx, from, end)
	}
	if p.IsTiered() && p.IsRemote() {
		return nil, notLeader(p.Address())
	}
	if !p.UsesTransactions() {
		return nil, nil
	}
	if p.HasRemovals() && end <= p.ReadBound() { // the extent has no aborted records, and may lack their markers
		return nil, nil
	}
	all, err := p.txns.tracker.AbortedIn(from, end)
	if p.IsCold(from) { // the tracker may have forgotten them
		return nil, logio.ErrMoved
	}
	if err != nil || p.IsRemote() || p.txns.lacksState() || end > p.ReadBound() { // the log was cut meanwhile
		return nil, notLeader(p.Address())
	}
	if err := p.checkStart(from); err != nil {
		return nil, err
	}
	return all, nil
}

// PurgedMarkers returns the offset below which the cleaner may have purged markers. If it changes between DenseExtent
// and AbortedIn, the extent may be from a replaced segment whose aborted transactions are forgotten.
func (p *Partition) PurgedMarkers() record.Offset {
	if p.HasRemovals() {
		return math.MaxInt64
	}
	if progress := p.cleaning.progress.Load(); progress != nil && p.UsesTransactions() {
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
