package commitlog

import (
	"cmp"
	"context"
	"errors"
	"io"

	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/plugins/storage/stream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/record/codec"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
)

// DenseExtent is Extent without the batches that have no record from *off on. Several libraries for Kafka stall or
// crash on those. It advances *off over them. copied reports that the extent is in memory.
func (p *Partition) DenseExtent(ctx context.Context, off *record.Offset, end record.Offset, limit int64) (_ Extent, copied bool, _ error) {
	memory := p.opt.Budget.NewReservation(budget.Read)
	defer memory.Release() // the connection counts the result
	for thinned := p.mayBeThinned(*off); ctx.Err() == nil; thinned = true {
		if thinned {
			limit = min(limit, thinBytesMax)
		}
		memory.Release()
		e, err := p.Extent(ctx, *off, end, limit)
		if errors.Is(err, logdir.ErrMoved) {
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
		if _, err = io.ReadFull(e.Reader(), b); err == nil && !thinned && b.Count() > b.LastDelta() {
			_, copied = e.(*stream.Extent)
			return e, copied, nil
		}
		if e.Release(); err == nil && thinned {
			if b, err = p.withRecords(b, off); len(b) > 0 {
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
// after a repair, and only one at the beginning of an extent does harm.
func (p *Partition) mayBeThinned(off record.Offset) bool {
	files, hasFiles := p.Log().(Copy)
	cleaned, err := p.Progress()
	return err != nil || p.set.Load().KeyRequired || off < max(cleaned.Reach, cleaned.Copied, p.Removed().End()) || hasFiles && off < files.GapsBelow()
}

// withRecords removes the batches without a record from *off on, in place. Until it keeps one, it advances *off.
func (p *Partition) withRecords(batches []byte, off *record.Offset) (kept []byte, _ error) {
	var records codec.Reader
	defer records.Close()
	for kept = batches[:0]; len(batches) > 0; {
		size, err := record.SizeOf(batches)
		if err != nil || size > len(batches) {
			return kept, &logdir.CorruptError{Partition: p.Name, Offset: *off, Err: cmp.Or(err, record.ErrShort)}
		}
		b := record.Batch(batches[:size])
		batches = batches[size:]
		keep := b.Count() > 0 && b.BaseOffset() >= *off || b.Count() > b.LastDelta()
		if !keep {
			if err := b.Check(); err != nil { // the client checks the others
				return kept, &logdir.CorruptError{Partition: p.Name, Offset: *off, Err: err}
			}
			var r record.Record
			records.Reset(b, record.BatchBytesMax)
			for at, ok := records.Next(&r); ok && !keep; at, ok = records.Next(&r) {
				keep = at >= *off
			}
			keep = keep || records.Err() != nil
		}
		if keep {
			kept = append(kept, b...)
		} else if len(kept) == 0 {
			*off = max(*off, b.NextOffset())
		}
	}
	return kept, nil
}

// IsInLastSegment reports whether an extent from an offset can reach the end of the log.
func (p *Partition) IsInLastSegment(off record.Offset) bool {
	files, ok := p.Log().(Copy)
	if !ok {
		return true
	}
	_, next := files.SegmentOf(off)
	return next >= p.HighWatermark()
}
