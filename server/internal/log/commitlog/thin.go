package commitlog

import (
	"context"
	"math"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage/stream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/record/codec"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
)

// thinBytesMax limits how much of the log is read for one extent without removed records.
const thinBytesMax = 1 << 20

// thinExtent is Extent for a log with removed records. Batches keep their offsets, and an empty one stands for a long run of
// removed records. So a client advances even if it gets no record.
func (f *Fetcher) thinExtent(ctx context.Context, off, end record.Offset, limit int64) (Extent, error) {
	removed := f.txns.removed()
	next := off
	memory := f.cfg.Budget.NewReservation(budget.Read)
	defer memory.Release()
	var thinner codec.Thinner
	defer thinner.Close()
	var out []byte
	var r Reader
	var err error
	for read := 0; next < end && read < thinBytesMax; {
		live := min(removed.Next(next), end)
		if r == nil || live > next+seekRecords {
			if r != nil {
				r.Idle()
			}
			r, err = f.records(ctx, min(live, end-1))
			if err != nil {
				break
			}
			defer r.Idle()
			SetAdmit(r, memory.Admit(ctx))
		}
		var b record.Batch
		b, err = r.Next(ctx, end)
		if err != nil {
			break
		}
		read += len(b)
		switch left := removed.Live(b.BaseOffset(), b.NextOffset()); {
		case b.Control() || left > int64(b.LastDelta()):
		case left == 0:
			b = b.AppendEmpty(nil)
		default:
			b, err = thinWithin(ctx, memory, &thinner, b, func(at record.Offset, _ *record.Record) bool { return !removed.Has(at) })
		}
		if err == budget.ErrFull {
			break
		}
		if err != nil {
			err = &logio.CorruptError{Partition: f.cfg.name, Offset: next, Err: err}
			break
		}
		before := len(out)
		for ; next < b.BaseOffset(); next = min(b.BaseOffset(), next+math.MaxInt32) {
			out = append(out, record.Emptied(next, min(b.BaseOffset(), next+math.MaxInt32), b.Epoch())...)
		}
		out = append(out, b...)
		next = b.NextOffset()
		if before > 0 && int64(len(out)) > limit {
			out = out[:before]
			break
		}
	}
	if err == budget.ErrFull { // clients retry after a timeout
		err = ctx.Err()
	}
	if len(out) == 0 {
		return nil, err
	}
	return stream.ExtentOf(out), nil // the next request reports an error
}

// thinWithin is Thinner.Thin with a reservation for all unpacked records and their copies.
func thinWithin(ctx context.Context, memory *budget.Reservation, t *codec.Thinner, b record.Batch,
	keep func(record.Offset, *record.Record) bool,
) (record.Batch, error) {
	if b.Codec() == record.CodecNone {
		return t.Thin(b, keep)
	}
	var thinned record.Batch
	err := memory.Run(ctx, 3*len(b)+codec.WindowBytes(b), func(cover func(int) error) (err error) {
		unpacked := 0
		t.SetAdmit(func(recordBytes int) error {
			unpacked += recordBytes
			return cover(3 * unpacked)
		})
		thinned, err = t.Thin(b, keep)
		if err != nil {
			t.Close()
		}
		return err
	})
	return thinned, err
}
