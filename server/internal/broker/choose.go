package broker

import (
	"bytes"
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
)

// SampleKey adds a key to the sample of recent keys. It is for records whose partition the client has chosen.
func (t *Topic) SampleKey(key []byte) { t.state.recent.add(key) }

// Choose is ChooseAll for one key that has just arrived.
func (t *Topic) Choose(ctx context.Context, key []byte) (partition.ID, *errcode.Error) {
	var alone KeyPrefetch
	return alone.Choose(ctx, t, key, time.Now().UnixMilli(), func(*partition.Keys) {})
}

// ChooseAll stores the partition of the i-th key in to[i]. For a called partitioner it waits until the publish timeout
// has passed since the records have arrived. The error PARTITIONER_UNAVAILABLE is definite.
func (t *Topic) ChooseAll(ctx context.Context, arrived time.Time, keys *partition.Keys, to []partition.ID) *errcode.Error {
	for _, key := range keys.All() {
		t.state.recent.add(key)
	}
	return t.partitionsOf(ctx, arrived.Add(t.state.timeout), keys, to)
}

// partitionsOf works like ChooseAll, but does not add the keys to the sample of recent keys.
func (t *Topic) partitionsOf(ctx context.Context, until time.Time, keys *partition.Keys, to []partition.ID) *errcode.Error {
	if t.remote != nil {
		return inCalls(keys, to, func(keys *partition.Keys, to []partition.ID) *errcode.Error {
			return t.remote.Assign(ctx, until, keys, to)
		})
	}
	for i, key := range keys.All() {
		to[i] = t.Plan.ForKey(key)
	}
	return nil
}

// inCalls passes keys to a partitioner, at most KeyBatchMax at a time. call may append to its keys for a while.
func inCalls(keys *partition.Keys, to []partition.ID, call func(*partition.Keys, []partition.ID) *errcode.Error) *errcode.Error {
	if n := keys.Len(); n > 0 && n <= KeyBatchMax {
		return call(keys, to)
	}
	var some partition.Keys
	for i, key := range keys.All() {
		some.Append(key)
		if some.Len() == KeyBatchMax || i+1 == keys.Len() {
			if err := call(&some, to[i+1-some.Len():i+1]); err != nil {
				return err
			}
			some.Reset()
		}
	}
	return nil
}

// Next returns a partition for records without a key. It skips those that are offline, unless all are.
func (t *Topic) Next() partition.ID {
	id := t.Plan.Next()
	for range len(t.partitions) - 1 {
		p, fault := t.Open(id)
		if fault == nil && (p == nil || p.Down() == nil) {
			break
		}
		id = t.Plan.Next()
	}
	return id
}

// HasRemotePartitioner reports whether a plugin must be called for keys, so that it pays to collect many for ChooseAll.
func (t *Topic) HasRemotePartitioner() bool { return t.remote != nil }

// assigner places the keys of a called partitioner. A keyplacement.Topic is one.
type assigner interface {
	Assign(ctx context.Context, until time.Time, keys *partition.Keys, to []partition.ID) *errcode.Error
	Agrees(ctx context.Context, p *pluginpool.Process) bool
	SampledKeys() [][]byte
}

// serveCalled sets the assigner for the plan in t.Meta.
func (b *Broker) serveCalled(t *Topic) {
	t.remote = nil
	if remote := b.called.Serve(&t.Meta, t.Set.Partitioner); remote != nil {
		t.remote = remote
	}
}

// recentKeys is a sample of the keys that were published lately.
type recentKeys struct {
	full  atomic.Bool
	mu    sync.Mutex
	slots [][]byte
	next  int
}

const (
	// recentMax is the size of the sample. It is enough to distinguish a share of a tenth from a half, and needs little
	// memory even with ten thousand topics.
	recentMax = 128
	// recentEvery is the average number of published keys for each one that enters a full sample.
	recentEvery = 64
	// recentKeyBytesMax is the length of the longest key in the sample.
	recentKeyBytesMax = 128
)

// add adds key to the sample or ignores it. It never waits.
func (r *recentKeys) add(key []byte) {
	if r.full.Load() && rand.Uint32()%recentEvery != 0 || len(key) > recentKeyBytesMax || !r.mu.TryLock() {
		return
	}
	defer r.mu.Unlock()
	if len(r.slots) < recentMax {
		r.slots = append(r.slots, append([]byte(nil), key...))
		r.full.Store(len(r.slots) == recentMax)
		return
	}
	r.slots[r.next] = append(r.slots[r.next][:0], key...)
	r.next = (r.next + 1) % recentMax
}

// all returns a copy of the sample, in which keys may repeat.
func (r *recentKeys) all() (keys [][]byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, key := range r.slots {
		keys = append(keys, bytes.Clone(key))
	}
	return keys
}
