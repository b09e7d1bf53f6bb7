package service

import (
	"context"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

// stagedPartition has the records of a transaction for one partition.
type stagedPartition struct {
	topic   *broker.Topic
	id      partition.ID
	batches []record.Batch
	open    record.Builder    // the records after batches
	first   commitlog.Outcome // of the first batch, when that is written
}

// stagedBatchBytes limits a batch of several records to the size of a write group.
const stagedBatchBytes = 1 << 20

// append returns the bytes that it has added.
func (p *stagedPartition) append(r *record.Record) int {
	if p.open.Size()+record.EncodedBound(r) > min(p.topic.MessageBytes(), stagedBatchBytes) {
		p.finishBatch()
	}
	before := p.open.Size()
	if before == 0 {
		p.open.Reset(nil)
	}
	p.open.Append(r)
	return p.open.Size() - before
}

func (p *stagedPartition) finishBatch() {
	if p.open.Count() > 0 {
		p.batches = append(p.batches, p.open.Finish(0, 0))
		p.open = record.Builder{}
	}
}

// OwnRecords gets the offsets of a client's records before readers can see them.
type OwnRecords func(p *handle.Partition, base record.Offset, n int32)

// write returns when all batches are replicated. Each transaction has its own epoch, so its numbers begin with 0. No more
// batches are in flight than the partition recognises as duplicates.
func (p *stagedPartition) write(ctx context.Context, in InTransaction, own OwnRecords) *errcode.Error {
	next := int32(0)
	for _, b := range p.batches {
		b.SetProducer(in.Producer.ID, in.Producer.Epoch, next)
		b.SetTransactional(true)
		b.SetBase(record.Offset(in.Serial))
		next += b.Count()
	}
	for some := range slices.Chunk(p.batches, sequence.BatchesMax) {
		if err := retryFailover(ctx, func() *errcode.Error { return p.writeOnce(ctx, some, own) }); err != nil {
			return err
		}
	}
	return nil
}

func (p *stagedPartition) writeOnce(ctx context.Context, batches []record.Batch, own OwnRecords) *errcode.Error {
	log, err := p.topic.Current().Partition(p.id)
	if err != nil {
		return err
	}
	writes := make([]batchWrite, len(batches))
	for i, b := range batches {
		writes[i] = batchWrite{make(commitlog.Outcomes, 1), handle.OfPartition(log), own}
		if err := log.Produce(ctx.Done(), commitlog.Batches{Bytes: b, Records: b.Count()}, &writes[i]); err != nil {
			return err
		}
	}
	for i := range writes {
		select {
		case o := <-writes[i].Outcomes:
			if o.Err != nil {
				return o.Err
			}
			if batches[i].BaseSequence() == 0 {
				p.first = o
			}
		case <-ctx.Done():
			return errcode.New(errcode.Timeout, log.Address()+" has not confirmed the records in time", "")
		}
	}
	return nil
}

// batchWrite is the completion of one batch.
type batchWrite struct {
	commitlog.Outcomes
	partition *handle.Partition
	own       OwnRecords // may be nil
}

// WantsOffsets implements commitlog.EarlyObserver.
func (w *batchWrite) WantsOffsets() bool { return w.own != nil }

// OffsetsAssigned implements commitlog.OffsetObserver.
func (w *batchWrite) OffsetsAssigned(base record.Offset, n int32) {
	if w.own != nil {
		w.own(w.partition, base, n)
	}
}
