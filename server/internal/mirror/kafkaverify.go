package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
)

// Verify compares leader epochs, and also the last record, because a source that returns from a snapshot repeats epochs.
func (k *kafkaSource) Verify(ctx context.Context, l *CopiedLog, tail mirroring.Tail) error {
	if err := k.verifyEpoch(ctx, l); err != nil {
		return err
	}
	found := l.Source()
	if found.End < l.End { // a new leader's high watermark can lag behind its log
		_, err := k.fetchBatch(ctx, l, l.End)
		if errors.Is(err, kerr.OffsetOutOfRange) {
			return l.ErrDiverged("the source ends at offset %d, and the copy at %d", found.End, l.End)
		}
		return cmp.Or(err, fmt.Errorf("the source's high watermark %d is below the end of the copy, %d", found.End, l.End))
	}
	if tail.Last < found.Start {
		return nil
	}
	b, err := k.fetchBatch(ctx, l, tail.Last)
	if err != nil || b == nil {
		return err
	}
	sum, hasRecord, err := SumAt(b, tail.Last)
	if hasRecord && sum != tail.Sum {
		return l.ErrDiverged("the source has another record at offset %d", tail.Last)
	}
	return err
}

// fetchBatch returns the first batch from an offset on, or nil.
func (k *kafkaSource) fetchBatch(ctx context.Context, l *CopiedLog, off record.Offset) (record.Batch, error) {
	all, err := k.fetch(ctx, fetchPlan{logs: []*CopiedLog{l}, offset: func(*CopiedLog) record.Offset { return off }, bytes: 1})
	if err != nil || all[l] == nil {
		return nil, cmp.Or(err, errUnanswered)
	}
	b, _, err := CutBatch(all[l].RecordBatches)
	if b != nil {
		err = b.Check()
	}
	return b, cmp.Or(kafkaError(all[l].ErrorCode, "Read"), err)
}

// verifyEpoch asks a new leader where the epoch ended in which the copy was last verified.
func (k *kafkaSource) verifyEpoch(ctx context.Context, l *CopiedLog) error {
	epochs := l.Topic.Local.State.Epochs
	found := l.Source()
	if int(l.ID) >= len(epochs) || epochs[l.ID] < 0 || epochs[l.ID] == found.Epoch {
		return nil
	}
	asked := kmsg.OffsetForLeaderEpochRequestTopicPartition{Partition: int32(l.ID), CurrentLeaderEpoch: found.Epoch, LeaderEpoch: epochs[l.ID]}
	r := kmsg.NewPtrOffsetForLeaderEpochRequest()
	r.ReplicaID = -1
	r.Topics = []kmsg.OffsetForLeaderEpochRequestTopic{{Topic: l.Topic.Local.Name, Partitions: []kmsg.OffsetForLeaderEpochRequestTopicPartition{asked}}}
	response, err := ask[*kmsg.OffsetForLeaderEpochResponse](ctx, k.client.Broker(int(found.leader)), r)
	if err != nil || len(response.Topics) != 1 || len(response.Topics[0].Partitions) != 1 {
		return cmp.Or(err, errUnanswered)
	}
	p := response.Topics[0].Partitions[0]
	if p.ErrorCode == 0 && p.EndOffset >= 0 && record.Offset(p.EndOffset) < l.End {
		return l.ErrDiverged("the source was truncated to offset %d, and the copy ends at %d", p.EndOffset, l.End)
	}
	return kafkaError(p.ErrorCode, "Describe")
}
