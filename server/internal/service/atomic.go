package service

import (
	"context"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
	"github.com/trunkline-mq/trunkline/server/internal/service/staging"
)

// allowsBatches reports whether messages may have the headers of JetStream's atomic batches. Other clients than NATS
// libraries would take the answer to a staged message for an acknowledgement.
func (r Route) allowsBatches() bool {
	return r.recorded && r.client.dialect.Library && r.topic.Set.Stream.Config.Atomic
}

// IsAtomic reports whether a message is part of an atomic batch.
func (r Route) IsAtomic(m *Message) bool { return r.allowsBatches() && jetstream.HasBatchID(&m.Record) }

// Stage is Place for such a message. If it commits its batch, Stage returns that, and the caller must publish it.
func (r Route) Stage(ctx context.Context, addr *address.Address, m *Message) (*AtomicBatch, *jetstream.Refusal) {
	staged, err := r.placePart(ctx, addr, m)
	if err != nil {
		return nil, Refusal(err)
	}
	owner := staging.Owner{Topic: r.topic.Meta.Name, TopicID: r.topic.Meta.ID, User: r.client.User()}
	batch, err := r.client.svc.batches.Add(owner, &staged)
	if batch == nil {
		return nil, Refusal(err)
	}
	p, err := r.topic.Partition(batch.Partition)
	if err != nil {
		batch.Free()
		return nil, Refusal(err)
	}
	return &AtomicBatch{Partition: handle.OfPartition(p), staged: batch, commitMS: m.NowMS}, nil
}

// placePart checks a message without regard to its batch. After an error, the batch lacks this message, as in JetStream.
func (r Route) placePart(ctx context.Context, addr *address.Address, m *Message) (staging.Message, *errcode.Error) {
	part, err := jetstream.ReadBatchPart(&m.Record)
	if r.topic.Set.Stream.Config.Sealed {
		err = jetstream.Sealed()
	}
	staged := staging.Message{BatchPart: part, Record: &m.Record, Conditions: commitlog.Conditions{Next: -1}}
	if err != nil || part.OnlyEnds {
		r.Broadcast(m.Live)
		return staged, err
	}
	to, refusal := r.Place(ctx, addr, m)
	if refusal != nil {
		e := refusal.Err
		if e.Code == errcode.NotAllowed {
			return staged, e
		}
		staged.Refusal = jetstream.WithNumber(errcode.New(e.Code, e.What, e.Hint), refusal.ErrCode)
		return staged, nil
	}
	if to.conditions != nil {
		staged.Conditions = *to.conditions
	}
	staged.Partition = to.Partition.Name.ID
	staged.BytesMax = to.log().AtomicBytesMax()
	return staged, to.checkRecord(m)
}

// AtomicBatch is a complete atomic batch.
type AtomicBatch struct {
	Partition *handle.Partition
	staged    *staging.Batch
	commitMS  int64
}

// Summary describes the batch for its acknowledgement. Call it before Publish.
func (b *AtomicBatch) Summary() *jetstream.Batch {
	return &jetstream.Batch{ID: b.staged.ID(), Count: len(b.staged.Conditions)}
}

// Publish works like that of Target. done gets the outcome of the last record, and the offsets of all.
func (b *AtomicBatch) Publish(stop <-chan struct{}, done handle.Completion) {
	defer b.staged.Free()
	records := record.NewIterator(b.staged.Encode(b.commitMS))
	conditions := b.staged.Conditions
	earlier := &earlierRecords{done}
	err := (*commitlog.Partition)(b.Partition).PublishAtomic(stop, &records, conditions, func(i int) commitlog.Completion {
		if i < len(conditions)-1 {
			return earlier
		}
		return done
	})
	if err != nil {
		done.Resolved(commitlog.Outcome{N: 1, Err: err})
	}
}

// earlierRecords is the completion of all records of a batch but the last one.
type earlierRecords struct{ last handle.Completion }

// Resolved implements commitlog.Completion.
func (*earlierRecords) Resolved(commitlog.Outcome) {}

// OffsetsAssigned implements commitlog.OffsetObserver.
func (e *earlierRecords) OffsetsAssigned(base record.Offset, n int32) {
	if o, ok := e.last.(commitlog.OffsetObserver); ok {
		o.OffsetsAssigned(base, n)
	}
}
