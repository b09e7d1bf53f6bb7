package broker

import (
	"bytes"
	"context"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// KeyBatchMax is the number of keys in one call.
const KeyBatchMax = 256

// KeyBatch is a batch of keys from one read, and their partitions once a remote partitioner has returned them. The
// reading goroutine adds keys and calls Ask. The handling goroutine uses the partitions in the order of the keys.
type KeyBatch struct {
	topic      *Topic
	since      time.Time      // when the records have arrived
	keys       partition.Keys // does not change after Ask has begun, because another goroutine reads it
	send       partition.Keys // copy of keys for the call in Ask, which temporarily appends two keys
	partitions []partition.ID
	fault      *errcode.Error // the error of the call; partitions and fault are set before done is closed
	done       chan struct{}
	next       int // index of the first key that nextMatch has not passed
	nextByte   int // where that key starts in keys.Blob
}

// NewKeyBatch returns an empty batch of keys for t's partitioner.
func NewKeyBatch(t *Topic) *KeyBatch {
	return &KeyBatch{topic: t, since: time.Now(), done: make(chan struct{})}
}

// Topic returns the topic of the keys.
func (q *KeyBatch) Topic() *Topic { return q.topic }

// Len returns the number of keys.
func (q *KeyBatch) Len() int { return q.keys.Len() }

// Add adds a copy of a key. It must not be called after Ask.
func (q *KeyBatch) Add(key []byte) { q.keys.Append(key) }

// Ask calls the partitioner once. On return the partitions or the error are set.
func (q *KeyBatch) Ask(ctx context.Context) {
	defer close(q.done)
	if n := q.keys.Len(); cap(q.partitions) < n {
		q.partitions = make([]partition.ID, max(n, KeyBatchMax))
	}
	q.partitions = q.partitions[:q.keys.Len()]
	q.send = q.keys
	q.fault = q.topic.ChooseAll(ctx, q.since, &q.send, q.partitions)
}

// nextMatch returns the partition of the next key that equals the parameter, and waits for the partitioner's answer. It
// returns false if there is no such key. It skips other keys, which belong to refused records or were wrong guesses.
func (q *KeyBatch) nextMatch(ctx context.Context, key []byte) (partition.ID, *errcode.Error, bool) {
	at := q.next
	from := q.nextByte
	for ; at < len(q.keys.Lengths); at++ {
		end := from + int(q.keys.Lengths[at])
		found := bytes.Equal(q.keys.Blob[from:end], key)
		from = end
		if found {
			break
		}
	}
	if at == len(q.keys.Lengths) {
		return partition.None, nil, false
	}
	q.next = at + 1
	q.nextByte = from
	select {
	case <-q.done:
	case <-ctx.Done():
		return partition.None, errcode.Wrap(errcode.PartitionerUnavailable, ctx.Err(),
			fmt.Sprintf("the connection ended before the partitioner of %s answered", q.topic.Meta.Name), "nothing was written; try again"), true
	}
	if q.fault != nil {
		return partition.None, q.fault, true
	}
	return q.partitions[at], nil, true
}

// KeyPrefetch holds the partitions of keys whose records have been read but not handled. So a remote partitioner is
// called once per read. KeyPrefetch belongs to one connection and is not safe for concurrent use. The zero value is
// empty.
type KeyPrefetch struct {
	own   *KeyBatch   // the batch of the last call by Choose
	asked []*KeyBatch // batches from the reading goroutine
}

// Expect sets the batches that the reading goroutine has requested. The caller must not change the slice until the next
// call.
func (a *KeyPrefetch) Expect(asked []*KeyBatch) {
	a.asked = asked
	a.own = nil
}

// Choose works like Topic.ChooseAll, for one of many records. It uses a prefetched partition if topic and key match.
// Otherwise it calls the partitioner for this key and the keys of the following records. The callback more adds those
// keys, up to KeyBatchMax. Prefetched keys are only a guess, so each is compared. A failed call fails for all its keys.
func (a *KeyPrefetch) Choose(ctx context.Context, t *Topic, key []byte, arrivedMS int64, more func(keys *partition.Keys)) (partition.ID, *errcode.Error) {
	if !t.HasRemotePartitioner() {
		t.state.recent.add(key)
		return t.Plan.ForKey(key), nil
	}
	for _, q := range a.asked {
		if q.topic != t {
			continue
		}
		if id, fault, ok := q.nextMatch(ctx, key); ok {
			return id, fault
		}
	}
	if a.own != nil && a.own.topic == t {
		if id, fault, ok := a.own.nextMatch(ctx, key); ok {
			return id, fault
		}
	}
	a.own = NewKeyBatch(t)
	a.own.since = time.UnixMilli(arrivedMS)
	a.own.Add(key)
	more(&a.own.keys)
	a.own.Ask(ctx)
	id, fault, _ := a.own.nextMatch(ctx, key)
	return id, fault
}
