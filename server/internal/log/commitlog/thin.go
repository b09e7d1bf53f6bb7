package commitlog

import (
	"context"
	"math"

	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/plugins/storage/stream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/record/codec"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
)

// thinBytesMax limits how much of the log is read for one extent without removed records.
const thinBytesMax = 1 << 20

// thinExtent is Extent for a log with removed records. Batches keep their offsets, and an empty one stands for a long run of
// removed records. So a client advances even if it gets no record.
func (p *Partition) thinExtent(ctx context.Context, off, end record.Offset, limit int64) (Extent, error) {
	removed, next := p.Removed(), off
	memory := p.opt.Budget.NewReservation(budget.Read)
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
			if r, err = p.Records(ctx, min(live, end-1)); err != nil {
				break
			}
			defer r.Idle()
			SetAdmit(r, memory.Admit(ctx))
		}
		var b record.Batch
		if b, err = r.Next(ctx, end); err != nil {
			break
		}
		read += len(b)
		if !b.Control() && removed.Live(b.BaseOffset(), b.NextOffset()) <= int64(b.LastDelta()) {
			if b, err = thinner.Thin(b, func(at record.Offset, _ *record.Record) bool { return !removed.Has(at) }); err != nil {
				err = &logdir.CorruptError{Partition: p.Name, Offset: next, Err: err}
				break
			}
		}
		before := len(out)
		for ; next < b.BaseOffset(); next = min(b.BaseOffset(), next+math.MaxInt32) {
			out = append(out, record.Emptied(next, min(b.BaseOffset(), next+math.MaxInt32), b.Epoch())...)
		}
		if out, next = append(out, b...), b.NextOffset(); before > 0 && int64(len(out)) > limit {
			out = out[:before]
			break
		}
	}
	if len(out) == 0 {
		return nil, err
	}
	return stream.ExtentOf(out), nil // the next request reports an error
}
