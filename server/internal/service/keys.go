package service

import (
	"bytes"
	"context"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
)

// KeyBatchMax is the number of keys in one call to a partitioner.
const KeyBatchMax = broker.KeyBatchMax

// CallsPartitioner reports whether a key of this client has needed a call to a partitioner plugin. Then a KeyReader is
// worth its cost.
func (c *Client) CallsPartitioner() bool { return c.placed.callsPlugin }

// KeyReader requests the partitions for keys whose records have been read but not published. One goroutine at a time may
// use it, beside the one that publishes.
type KeyReader struct {
	topicOf func(name []byte) *broker.Topic // returns nil unless a plugin must be called for the topic's keys
	ask     func(*broker.KeyBatch)
}

// Keys holds the calls to partitioners for the records of one read. The zero value is empty.
type Keys struct{ batches []*broker.KeyBatch }

// Reset empties the keys for reuse.
func (k *Keys) Reset() {
	clear(k.batches)
	k.batches = k.batches[:0]
}

// NewKeyReader returns a reader that passes each call to start, which runs it in the background.
func (c *Client) NewKeyReader(start func(call func(context.Context))) *KeyReader {
	var last []byte
	var topic *broker.Topic
	var version, rules uint64
	topicOf := func(name []byte) *broker.Topic { // takes the broker's lock only if the name, the topics or the rules have changed
		if v, now := c.broker.Topics().Version(), c.svc.changes.count.Load(); v != version || now != rules || !bytes.Equal(name, last) {
			last = append(last[:0], name...)
			version = v
			rules = now
			topic = c.broker.Topics().Lookup(name)
			if topic != nil && (!topic.HasRemotePartitioner() || !c.May(Produce, Topic(topic.Meta.Name))) {
				topic = nil
			}
		}
		return topic
	}
	return &KeyReader{topicOf, func(q *broker.KeyBatch) { start(q.Ask) }}
}

// Add adds a copy of a record's key to k, and starts the call when it is full.
func (r *KeyReader) Add(k *Keys, topic, key []byte) {
	t := r.topicOf(topic)
	if t == nil {
		return
	}
	i := len(k.batches) - 1
	for ; i >= 0 && k.batches[i].Topic() != t; i-- {
	}
	if i < 0 || k.batches[i].Len() >= KeyBatchMax {
		i = len(k.batches)
		k.batches = append(k.batches, broker.NewKeyBatch(t))
	}
	q := k.batches[i]
	q.Add(key)
	if q.Len() == KeyBatchMax {
		r.ask(q)
	}
}

// Finish starts the remaining calls of k. No key may be added afterwards.
func (r *KeyReader) Finish(k *Keys) {
	for _, q := range k.batches {
		if q.Len() < KeyBatchMax {
			r.ask(q)
		}
	}
}

// ExpectKeys makes the next records use the results of finished keys, which must not change until the next call.
func (c *Client) ExpectKeys(k *Keys) { c.placed.ahead.Expect(k.batches) }

// LocateKeys returns the partitions that a topic's present plan has for keys. A plan without regard to keys has any.
func (c *Client) LocateKeys(ctx context.Context, r *request.Locate) (answer.Located, *errcode.Error) {
	if err := c.Authorize(Produce, Topic(string(r.Topic))); err != nil {
		return answer.Located{}, err
	}
	t := c.broker.Topics().Lookup(r.Topic)
	if t == nil {
		return answer.Located{}, request.UnknownTopic(r.Topic)
	}
	found := answer.Located{Plan: t.Meta.Plan.Version, Partitions: make([]partition.ID, r.Keys.Len())}
	return found, t.ChooseAll(ctx, time.Now(), &r.Keys, found.Partitions)
}
