package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/service"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

// produced is a Produce whose batches were passed to their partitions.
type produced struct {
	request  *kmsg.ProduceRequest
	outcomes []outcome    // of the batches, in the order of the request
	open     atomic.Int32 // outcomes that are missing
	done     chan struct{}
	deadline time.Time
}

// outcome receives the result of one batch. It implements handle.Fenced, so the batch is never forwarded: an error
// makes the client find the leader.
type outcome struct {
	conn    *conn
	produce *produced
	target  service.LeaderHandle
	run     *run            // nil: the batch has no sequence number
	number  int64           // in run
	next    sequence.Number // after the batch
	isFirst bool            // no earlier batch of run is open

	isCarried bool // the reader writes the batch itself

	known  atomic.Bool // the next two are set
	result handle.Outcome
	code   int16
}

// LeaderEpoch implements handle.Fenced.
func (o *outcome) LeaderEpoch() record.Epoch { return o.target.Since }

// IsCarried implements handle.Carried.
func (o *outcome) IsCarried() bool { return o.isCarried }

// Lend implements handle.Lender.
func (o *outcome) Lend(bytes int) handle.Owner {
	return o.conn.memory.lend(bytes, o.conn.tuned.Pending)
}

// Resolved implements handle.Completion.
func (o *outcome) Resolved(result handle.Outcome) {
	o.result = result
	o.code = cmp.Or(o.code, code(result.Err))
	if result.Err == nil && o.run != nil {
		o.run.close(o.number, o.next)
	}
	o.known.Store(true)
	if o.produce.open.Add(-1) == 0 {
		close(o.produce.done)
	}
}

// The bounds for the timeout of a request. Below the lower one, a sync alone could exceed it.
const produceTimeMin, produceTimeMax = time.Second, 2 * time.Minute

// produce queues the batches of a request at their partitions.
func (c *conn) produce(r *kmsg.ProduceRequest, in *frame) *produced {
	limit := c.srv.opt.Publish
	batches := 0
	if r.TimeoutMillis > 0 {
		limit = min(max(time.Duration(r.TimeoutMillis)*time.Millisecond, produceTimeMin), produceTimeMax)
	}
	for i := range r.Topics {
		batches += len(r.Topics[i].Partitions)
	}
	p := &produced{request: r, outcomes: make([]outcome, batches), done: make(chan struct{}), deadline: time.Now().Add(limit)}
	p.open.Store(int32(batches))
	ctx, cancel := context.WithDeadline(c.ctx, p.deadline)
	defer cancel()
	var transactional []service.TransactionalBatch
	var waiting []*outcome // for these
	next := p.outcomes
	for _, t := range r.Topics {
		for _, part := range t.Partitions {
			o := &next[0]
			o.conn = c
			o.produce = p
			next = next[1:]
			admitted, err := c.admitBatch(ctx, t.Topic, &part, o)
			switch {
			case err != nil:
				o.Resolved(handle.Outcome{Err: err})
			case record.Batch(part.Records).Transactional():
				transactional = append(transactional, service.TransactionalBatch{Target: o.target, Batches: admitted})
				waiting = append(waiting, o)
			default:
				admitted.LeaderOnly = r.Acks != -1
				o.isCarried = batches == 1 && c.isIdle() && o.target.Partition().TakesCarrier()
				o.queue(ctx, admitted, in)
			}
		}
	}
	if len(transactional) > 0 {
		c.client.Enlist(ctx, group.FromKafka(*r.TransactionID), r.Version < produceAdds, transactional)
	}
	for i, b := range transactional {
		waiting[i].queueEnlisted(ctx, b, in)
	}
	return p
}

// The versions of Produce from which a client knows TRANSACTION_ABORTABLE, and from which it adds its partitions.
const produceAbortable, produceAdds = 11, 12

func (o *outcome) queueEnlisted(ctx context.Context, b service.TransactionalBatch, in *frame) {
	switch {
	case b.Err == nil:
		o.queue(ctx, b.Batches, in)
		return
	case b.Err.Code == errcode.NotSupported: // with this code, clients show the text and can abort
		o.code = kerr.InvalidRecord.Code
	case b.Err.Code == errcode.TooLarge: // of the transaction; the client would split the batch for ever
		o.code = kerr.InvalidRecord.Code
	case b.Err.Code == errcode.TransactionState && o.produce.request.Version >= produceAbortable:
		o.code = kerr.TransactionAbortable.Code
	}
	o.Resolved(handle.Outcome{Err: b.Err})
}

// admitBatch checks a batch, and sets the target of o.
func (c *conn) admitBatch(ctx context.Context, topic string, part *kmsg.ProduceRequestTopicPartition, o *outcome) (batches handle.Batches, err *errcode.Error) {
	r := o.produce.request
	b := record.Batch(part.Records)
	if refusal, what := refusalOf(r, b); refusal != nil {
		o.code = refusal.Code
		return batches, errcode.New(errcode.NotSupported, what, "")
	}
	if len(b) >= record.HeaderBytes && sequence.IsNumbered(b) { // also a refused batch counts for those after it
		o.isFirst = c.follow(runKey{topic, part.Partition, b.ProducerID()}, b, o)
	}
	if err := overdue(ctx); err != nil { // the client would get no outcome, and repeat the batch
		return batches, err
	}
	o.target, err = c.client.Lead(ctx, service.Produce, service.At{Topic: topic, Partition: partition.ID(part.Partition), Epoch: service.AnyEpoch})
	if err != nil {
		return batches, err
	}
	batches, err = o.target.Admit(ctx, b)
	if err == nil {
		c.seen.add(&c.seen.records, int64(batches.Records))
		c.seen.add(&c.seen.content, int64(len(b)))
	}
	return batches, err
}

// queue passes a batch of a request to its partition.
func (o *outcome) queue(ctx context.Context, batches handle.Batches, in *frame) {
	batches.AnySequence = o.isFirst
	in.users.Add(1)
	batches.Owner = in
	batches.Held = cap(in.bytes)
	if err := o.target.Produce(ctx.Done(), batches, o); err != nil {
		o.Resolved(handle.Outcome{Err: err})
	}
}

// refusalOf applies the rules of the protocol itself.
func refusalOf(r *kmsg.ProduceRequest, b record.Batch) (*kerr.Error, string) {
	size, err := record.SizeOf(b)
	switch {
	case r.Version < 3:
		return kerr.UnsupportedVersion, "Produce needs version 3 or later, as in Kafka 0.11"
	case r.Acks < -1 || r.Acks > 1:
		return kerr.InvalidRequiredAcks, "acks must be 0, 1 or all"
	case r.TransactionID == nil && err == nil && size <= len(b) && b.Transactional():
		return kerr.TransactionalIDAuthorizationFailed, "a transactional batch needs a request with a transactional id"
	case errors.Is(err, record.ErrLength):
		return kerr.CorruptMessage, err.Error()
	case err != nil || size != len(b):
		return kerr.InvalidRecord, "each partition of a Produce needs exactly one record batch of magic 2"
	case b.Control():
		return kerr.InvalidRecord, "clients may not write control records"
	case b.Codec() == record.CodecZstd && r.Version < 7:
		return kerr.UnsupportedCompressionType, "zstd needs version 7 of Produce"
	}
	return nil, ""
}

// awaitProduced returns the response to a Produce, or nil for acks=0.
func (c *conn) awaitProduced(p *produced) kmsg.Response {
	if p.open.Load() > 0 {
		c.flush()
		late := time.NewTimer(time.Until(p.deadline))
		defer late.Stop()
		select {
		case <-p.done:
		case <-late.C:
		case <-c.ctx.Done():
		}
	}
	res := &kmsg.ProduceResponse{Topics: make([]kmsg.ProduceResponseTopic, len(p.request.Topics))}
	next := p.outcomes
	for i, t := range p.request.Topics {
		res.Topics[i] = kmsg.ProduceResponseTopic{Topic: t.Topic, Partitions: make([]kmsg.ProduceResponseTopicPartition, len(t.Partitions))}
		for j := range t.Partitions {
			part := &res.Topics[i].Partitions[j]
			next[0].describe(part)
			next[0].noteRefusal()
			part.Partition = t.Partitions[j].Partition
			next = next[1:]
			if part.ErrorCode != 0 && p.request.Acks == 0 {
				c.warn(fmt.Errorf("a Produce with acks=0 to %s/%d has failed: %s", errcode.Clip(t.Topic), part.Partition, *part.ErrorMessage))
				c.flush()
				c.abort() // the client has no other way to notice
				return nil
			}
			c.explain(t.Topic, part.ErrorCode, part.ErrorMessage)
		}
	}
	if p.request.Acks == 0 {
		return nil
	}
	return res
}

func (o *outcome) describe(p *kmsg.ProduceResponseTopicPartition) {
	p.Default()
	p.BaseOffset = -1
	switch {
	case !o.known.Load():
		p.ErrorCode = kerr.RequestTimedOut.Code
		p.ErrorMessage = new("the batch has no outcome yet, and may still be written")
	case o.code != 0:
		p.ErrorCode = o.code
		p.ErrorMessage = message(o.result.Err)
		faults, _ := errors.AsType[request.RecordFaults](o.result.Err)
		for _, f := range faults {
			p.ErrorRecords = append(p.ErrorRecords, kmsg.ProduceResponseTopicPartitionErrorRecord{RelativeOffset: f.Index, ErrorMessage: &f.Err.What})
		}
	default:
		p.BaseOffset = int64(o.result.Base)
		p.LogStartOffset = int64(o.target.Partition().LogStart())
		p.LogAppendTime = cmp.Or(o.result.AppendTime, -1)
	}
}
