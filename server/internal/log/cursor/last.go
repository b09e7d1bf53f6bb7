package cursor

import (
	"context"
	"errors"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// checkedMax is the largest n for which seekLast reads a log that is not known to have gaps. A position far before the
// end of such a log must not cost a read of the whole log.
const checkedMax = 100_000

// seekLast returns the offset of the nth last record in [start, end), or start if there are fewer. Compaction and repairs
// leave gaps that only the batches show, so it counts the records in growing spans before the end.
func seekLast(ctx context.Context, p *commitlog.Partition, start, end record.Offset, n int64) (record.Offset, *errcode.Error) {
	withoutGaps := func(n int64) (record.Offset, *errcode.Error) { return p.Tiering().NthLast(ctx, p, start, end, n) }
	if n == 0 || n > checkedMax && !p.MayHaveGaps(start) {
		return withoutGaps(n)
	}
	for span := n; ; span *= 2 {
		from, fault := withoutGaps(span)
		isAll := from == start && span == n
		if fault != nil || isAll {
			return from, fault
		}
		if from < p.Tiering().EvictedBelow() { // the bucket lists its gaps
			return withoutGaps(n)
		}
		found, _, err := countRecords(ctx, p, from, end, int64(end-from))
		if err == nil && found > n {
			_, from, err = countRecords(ctx, p, from, end, found-n+1)
		}
		if _, isDamage := errors.AsType[*logio.CorruptError](err); isDamage { // the reader reports it
			return withoutGaps(n)
		}
		if err != nil {
			return 0, ReadFailed(p, err)
		}
		if found >= n || from == start {
			return from, nil
		}
		n -= found
		end = from
	}
}

// countRecords reads up to limit records of [from, end). It returns their number, and the offset of the last one.
func countRecords(ctx context.Context, p *commitlog.Partition, from, end record.Offset, limit int64) (n int64, last record.Offset, _ error) {
	cur := New(p, from)
	cur.Meter()
	defer cur.Release()
	var r record.Record
	for ; n < limit; n++ {
		off, ok, err := cur.Record(ctx, end, &r)
		if err != nil || !ok {
			return n, last, err
		}
		last = off
	}
	return n, last, nil
}
