package commitlog

import (
	"cmp"
	"context"
	"errors"
	"io"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage/stream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/record/codec"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
)

// DenseExtent is Extent without the batches that have no record from *off on. Several libraries for Kafka stall or
// crash on those. It advances *off over them. copied reports that the extent is in memory.
func (f *Fetcher) DenseExtent(ctx context.Context, view View, off *record.Offset, end record.Offset, limit int64) (_ Extent, copied bool, _ error) {
	if *off >= end {
		return nil, false, logio.ErrEnd
	}
	memory := f.cfg.Budget.NewReservation(budget.Read)
	defer memory.Release() // the connection counts the result
	for thinned := f.mayBeThinned(*off) || view == Committed && f.txns.inUse(); ctx.Err() == nil; thinned = true {
		if thinned {
			limit = min(limit, thinBytesMax)
		}
		memory.Release()
		e, err := f.extentIn(ctx, view, off, end, limit)
		if errors.Is(err, logio.ErrMoved) {
			continue
		} else if err != nil {
			return nil, false, err
		}
		_, size := e.Place()
		if !thinned {
			size = record.HeaderBytes
		}
		if err := memory.Wait(ctx, int(size)); err != nil {
			e.Release()
			return nil, false, ctx.Err()
		}
		b := make(record.Batch, size)
		_, err = io.ReadFull(e.Reader(), b)
		if err == nil && !thinned && b.Count() > b.LastDelta() {
			_, copied = e.(*stream.Extent)
			return e, copied, nil
		}
		e.Release()
		if err == nil && thinned {
			b, err = f.withRecords(ctx, memory, b, off)
			if len(b) > 0 {
				return stream.ExtentOf(b), true, nil
			}
		}
		if err != nil {
			return nil, false, err
		}
	}
	return nil, false, ctx.Err()
}

// mayBeThinned reports whether empty batches are to be expected from an offset on. In other logs they are rare, such as
// after a repair, and an empty batch does harm only at the beginning of an extent.
func (f *Fetcher) mayBeThinned(off record.Offset) bool {
	files, hasFiles := f.tiering.wholeLog().(ReplicaLog)
	if c, ok := f.ownCopyAt(f.route.Load(), off); ok {
		files, hasFiles = c.replica.files, true
	}
	cleaned, err := f.cleaning.load()
	if err != nil || f.cfg.settings().KeyRequired {
		return true
	}
	return off < max(cleaned.Reach, cleaned.Copied, f.removals.visible().End()) || hasFiles && off < files.GapsBelow()
}

// withRecords removes the batches without a record from *off on, in place. Until it keeps one, it advances *off.
func (f *Fetcher) withRecords(ctx context.Context, memory *budget.Reservation, batches []byte, off *record.Offset) (kept []byte, _ error) {
	for kept = batches[:0]; len(batches) > 0; {
		size, err := record.SizeOf(batches)
		if err != nil || size > len(batches) {
			return kept, &logio.CorruptError{Partition: f.cfg.name, Offset: *off, Err: cmp.Or(err, record.ErrShort)}
		}
		b := record.Batch(batches[:size])
		batches = batches[size:]
		keep := b.Count() > 0 && b.BaseOffset() >= *off || b.Count() > b.LastDelta()
		if !keep {
			if err := b.Check(); err != nil { // the client checks the others
				return kept, &logio.CorruptError{Partition: f.cfg.name, Offset: *off, Err: err}
			}
			found, err := hasRecordFrom(ctx, memory, b, *off)
			if err == budget.ErrFull {
				return kept, ctx.Err()
			}
			keep = found || err != nil
		}
		if keep {
			kept = append(kept, b...)
		} else if len(kept) == 0 {
			*off = max(*off, b.NextOffset())
		}
	}
	return kept, nil
}

// hasRecordFrom reports whether a batch has a record at or after an offset.
func hasRecordFrom(ctx context.Context, memory *budget.Reservation, b record.Batch, from record.Offset) (found bool, _ error) {
	err := memory.Run(ctx, len(b)+codec.WindowBytes(b), func(cover func(int) error) error {
		var records codec.Reader
		defer records.Close()
		records.SetAdmit(cover)
		records.Reset(b, record.BatchBytesMax)
		var r record.Record
		for !found {
			at, ok := records.Next(&r)
			if !ok {
				break
			}
			found = at >= from
		}
		return records.Err()
	})
	return found, err
}

// IsInLastSegment reports whether an extent from an offset is known to reach the end of the log, unless a limit cuts it.
func (f *Fetcher) IsInLastSegment(off record.Offset) bool {
	files, ok := f.tiering.wholeLog().(ReplicaLog)
	if !ok {
		return !f.route.isRemote()
	}
	_, next := files.SegmentOf(off)
	return next >= f.watermark.readBound()
}
