package request

import (
	"cmp"
	"context"
	"fmt"
	"runtime"
	"sync"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/record/codec"
)

// lane limits the memory and the processors for unpacking batches.
type lane chan struct{}

// Large batches are unpacked one at a time, so that they delay no usual one.
var (
	usualLane = make(lane, runtime.GOMAXPROCS(0))
	largeLane = make(lane, 1)
)

// The limits of the lanes, after unpacking.
const (
	usualRecordBytes = 1 << 20
	usualBatchBytes  = 8 << 20
	largeRecordBytes = 16 << 20
)

func (l lane) run(ctx context.Context, work func() error) error {
	select {
	case l <- struct{}{}:
	case <-ctx.Done():
		return errcode.New(errcode.StorageUnavailable, "too many compressed batches wait for their check", "nothing was written; try again")
	}
	defer func() { <-l }()
	return work()
}

// batchReader has the record that it fills, which would otherwise be allocated for each batch.
type batchReader struct {
	codec.Reader
	record record.Record
}

// readers keeps the memory of the codecs from one batch to the next.
var readers = sync.Pool{New: func() any {
	r := new(batchReader)
	r.SetAdmit(admitRecord)
	r.LimitHeaders()
	return r
}}

// admitRecord refuses a record that would need more memory than the largest batch.
func admitRecord(bytes int) error {
	if bytes > record.BatchBytesMax {
		return fmt.Errorf("%w: a record needs %d bytes with its headers", codec.ErrTooLarge, bytes)
	}
	return nil
}

// RewriteBatches returns a copy of checked batches with changed records. Each keeps its producer and its codec.
func RewriteBatches(ctx context.Context, batches []byte, change func(*record.Record)) (changed []byte, _ *errcode.Error) {
	for at := 0; at < len(batches); {
		b := record.Batch(batches[at:])
		b = b[:b.Size()]
		err := largeLane.run(ctx, func() error {
			rewritten, err := rewriteBatch(b, change)
			changed = append(changed, rewritten...)
			return err
		})
		if err != nil {
			return nil, badBatch(at, err)
		}
		at += len(b)
	}
	return changed, nil
}

func rewriteBatch(b record.Batch, change func(*record.Record)) (record.Batch, error) {
	records := readers.Get().(*batchReader)
	defer readers.Put(records)
	records.Reset(b, unpackedMax)
	var r record.Record
	var builder record.Builder
	builder.Reset(nil)
	for _, ok := records.Next(&r); ok; _, ok = records.Next(&r) {
		change(&r)
		if builder.Size()+record.EncodedBound(&r) > unpackedMax {
			return nil, codec.ErrTooLarge
		}
		builder.Append(&r)
	}
	packer, err := codec.NewPacker(b.Codec())
	if err := cmp.Or(records.Err(), err); err != nil {
		return nil, err
	}
	rewritten := builder.Finish(0, -1)
	rewritten.SetProducer(b.ProducerID(), b.ProducerEpoch(), b.BaseSequence())
	rewritten.SetTransactional(b.Transactional())
	return packer.Pack(rewritten)
}
