package service

import (
	"context"
	"fmt"
	"math/rand/v2"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
	"github.com/trunkline-mq/trunkline/internal/payload/recordsize"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

// Accept is called once for batches that are about to be queued at a partition. It returns the receiver of their
// outcome, and the owner of their memory if the partition may keep it, or else nil.
type Accept func(to *handle.Partition) (handle.Completion, handle.Owner)

// Produce queues record batches at their partition, and creates a missing topic. It either returns an error or calls
// accept. link may be the zero value.
func (c *Client) Produce(ctx context.Context, r *request.Produce, link handle.Link, accept Accept) (err *errcode.Error) {
	if r.Held > 0 {
		r.Batches, err = c.joinParts(r.Held, r.Batches)
		if err != nil {
			return err
		}
	}
	t, to, err := c.produceTo(ctx, r)
	if err != nil {
		return err
	}
	if !link.Holds() {
		return commitlog.Broken(to.Address())
	}
	if err := r.CheckPlan(t.Meta.Plan.Version); err != nil {
		return err
	}
	batches, err := c.admitBatches(ctx, t, r.Batches, request.BatchRules{BytesMax: batchLimit(r.Batches, t.MessageBytes())})
	if err != nil {
		return err
	}
	done, owner := accept(handle.OfPartition(to))
	batches.Owner = owner
	batches.Link = link
	batches.LeaderOnly = r.LeaderOnly
	if err := to.Produce(ctx.Done(), batches, done); err != nil {
		done.Resolved(commitlog.Outcome{N: 1, Err: err})
	}
	return nil
}

// batchLimit returns the size limit of a client's batches. If a bridge sends one imported message alone, only the message
// has to fit into message.bytes.
func batchLimit(b record.Batch, messageBytes int) int {
	if len(b) <= messageBytes {
		return messageBytes
	}
	size, err := record.SizeOf(b)
	if err != nil || size != len(b) || b.Count() != 1 || b.Codec() != record.CodecNone {
		return messageBytes
	}
	var r record.Record
	it := record.NewIterator(b)
	_, ok := it.Next(&r)
	isImported := ok && len(r.Headers) > 0 && string(r.Headers[len(r.Headers)-1].Key) == bridging.PathHeader
	if isImported && recordsize.Imported(&r) <= messageBytes {
		return messageBytes + recordsize.BatchExtraMax
	}
	return messageBytes
}

// produceTo finds the partition for the batches.
func (c *Client) produceTo(ctx context.Context, r *request.Produce) (*broker.Topic, *commitlog.Partition, *errcode.Error) {
	route, err := c.Resolve(r.Topic)
	switch {
	case err != nil:
	case route.recorded:
		err = errcode.New(errcode.BadAddress, fmt.Sprintf("%q is a subject that topic %s records", errcode.Clip(r.Topic), c.mention(route.topic)),
			"publish to it with PUB, or send batches to "+c.mention(route.topic))
	case route.topic == nil: // a refused request must not create a topic
		_, err = request.CheckBatches(r.Batches, c.TopicDefaults().Fill(setting.Defaults(), nil).MessageBytes)
	}
	if err != nil {
		return nil, nil, err
	}
	t, err := route.ensureTopic(ctx, r.Topic, r.Partition)
	if err != nil {
		return nil, nil, err
	}
	to, err := t.Partition(r.Partition)
	return t, to, err
}

// ProducerID returns the answer to PRODUCERID. An id alone gives access to nothing, so every user gets one.
func (c *Client) ProducerID(args [][]byte) (string, *errcode.Error) {
	if !c.May(Produce, Topic(access.InboxPrefix+">")) {
		return "", access.ErrNoLogin
	}
	return sequence.GrantTo(c.Reference(), args, rand.Uint64()) // the generator is seeded by the operating system
}

// NewProducerID returns an id as PRODUCERID does without arguments.
func (c *Client) NewProducerID() (int64, *errcode.Error) {
	_, err := c.ProducerID(nil)
	return sequence.NewID(c.Reference(), rand.Uint64()), err
}

// checkProducer refuses the producer id of another user. With it, a client could fence that producer, or make its
// batches look like duplicates.
func (c *Client) checkProducer(id int64) *errcode.Error {
	if id != c.routes.producerID {
		if err := sequence.CheckOwner(c.Reference(), id); err != nil {
			return err
		}
		c.routes.producerID = id
	}
	return nil
}

// keysNoted is the number of records in a PRODUCE whose keys are sampled.
const keysNoted = 8

// noteKeys samples the keys of records whose partition the client has chosen. The topic uses the sample to estimate how
// many keys a change of partitions would move. Compressed batches are not sampled.
func noteKeys(topic *broker.Topic, batches []byte) {
	first := record.Batch(batches)
	if first.Codec() != record.CodecNone || !topic.Plan.Plan().Keyed() {
		return
	}
	var r record.Record
	it := record.NewIterator(first[:first.Size()])
	for range keysNoted {
		if _, ok := it.Next(&r); !ok {
			return
		}
		if r.Key != nil {
			topic.SampleKey(r.Key)
		}
	}
}
