package broker

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/plugins/partitioner"
	"github.com/trunkline-mq/trunkline/plugins/partitioner/partitionerrpc"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
)

// SampleKey adds a key to the sample of recent keys. It is for records whose partition the client has chosen.
func (t *Topic) SampleKey(key []byte) { t.state.recent.add(key) }

// Choose returns the partition for a key. With a remote partitioner it calls the plugin, which may take 50 ms. The
// error PARTITIONER_UNAVAILABLE is definite: the record was not written.
func (t *Topic) Choose(ctx context.Context, key []byte) (partition.ID, *errcode.Error) {
	t.state.recent.add(key)
	if t.remote == nil {
		return t.Plan.ForKey(key), nil
	}
	return t.remote.one(ctx, key)
}

// ChooseAll finds the partitions of all keys of a write with one call of the plugin. It stores the partition of the
// i-th key in to[i] and does not change keys.
func (t *Topic) ChooseAll(ctx context.Context, keys *partition.Keys, to []partition.ID) *errcode.Error {
	for _, key := range keys.All() {
		t.state.recent.add(key)
	}
	return t.partitionsOf(ctx, keys, to)
}

// partitionsOf works like ChooseAll, but does not add the keys to the sample of recent keys.
func (t *Topic) partitionsOf(ctx context.Context, keys *partition.Keys, to []partition.ID) *errcode.Error {
	if t.remote != nil && keys.Len() > 0 {
		return t.remote.all(ctx, keys, to)
	}
	for i, key := range keys.All() {
		to[i] = t.Plan.ForKey(key)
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

// assigner returns the partitions of keys. A pluginpool.Partitioner is one.
type assigner interface {
	Assign(ctx context.Context, r partitioner.AssignRequest, to []partition.ID) error
	// Blame reports an invalid answer.
	Blame(err error)
}

var _ assigner = (*pluginpool.Partitioner)(nil)

// remotePartitioner asks a plugin for the partitions of one topic's keys. To find out whether the answers are stable,
// each call repeats one of its own keys and one key of an earlier call.
//
// Calls of several connections are not combined. Most of a call's time is spent on waking the other process, and gRPC
// allocates a megabyte for each message above 32 KiB.
type remotePartitioner struct {
	plugin     assigner // nil: there is no such plugin; see fault
	fault      *errcode.Error
	topic      string
	partitions int32
	spare      sync.Pool // holds *assignCall

	mu    sync.Mutex
	turn  uint64     // number of calls; selects the keys to repeat
	known []knownKey // the first keys under this plan; at most knownKeysMax
}

const (
	// knownKeysMax is how many answers are kept for repetition. A restarted plugin must give the same ones.
	knownKeysMax = 16
	// knownKeyBytesMax is the length of the longest key that is kept.
	knownKeyBytesMax = 256
)

// knownKey is a key and its partition, or None before the first answer.
type knownKey struct {
	key []byte
	at  partition.ID
}

// assignCall is reusable memory for one call.
type assignCall struct {
	one   partition.Keys  // the only key in a call of Choose
	at    [1]partition.ID // the partition of that key
	to    []partition.ID  // partitions of all keys, including the two that are repeated
	again knownKey        // a key of an earlier call, and its partition
}

func (b *Broker) newRemotePartitioner(topic string, p partition.Plan) *remotePartitioner {
	l, fault := b.plugins.Partitioner(p.By())
	return newRemotePartitioner(topic, p.Partitions, l, fault)
}

func newRemotePartitioner(topic string, partitions int32, plugin assigner, fault *errcode.Error) *remotePartitioner {
	c := &remotePartitioner{topic: topic, partitions: partitions, plugin: plugin, fault: fault}
	c.spare.New = func() any { return &assignCall{} }
	return c
}

func (c *remotePartitioner) one(ctx context.Context, key []byte) (partition.ID, *errcode.Error) {
	q := c.spare.Get().(*assignCall)
	defer c.spare.Put(q)
	q.one.Reset()
	q.one.Append(key)
	err := c.ask(ctx, q, &q.one, q.at[:])
	return q.at[0], err
}

func (c *remotePartitioner) all(ctx context.Context, keys *partition.Keys, to []partition.ID) *errcode.Error {
	q := c.spare.Get().(*assignCall)
	defer c.spare.Put(q)
	return c.ask(ctx, q, keys, to)
}

func (c *remotePartitioner) ask(ctx context.Context, q *assignCall, keys *partition.Keys, to []partition.ID) *errcode.Error {
	for i := range to {
		to[i] = partition.None // a caller that ignores the error then publishes to no partition
	}
	if c.fault != nil {
		return c.unavailable(c.fault)
	}
	n, blob := keys.Len(), len(keys.Blob)
	sample, key := c.sample(q, keys)
	keys.Append(key)
	keys.Append(q.again.key)
	q.to = append(q.to[:0], make([]partition.ID, n+2)...)
	err := c.plugin.Assign(ctx, partitioner.AssignRequest{Topic: c.topic, Partitions: c.partitions, Keys: keys}, q.to)
	keys.Blob, keys.Lengths = keys.Blob[:blob], keys.Lengths[:n]
	switch {
	case err != nil:
	case q.to[n] != q.to[sample]:
		err = fmt.Errorf("%w: %d and %d within one call", errUnsteady, q.to[sample], q.to[n])
	case q.again.at != partition.None && q.to[n+1] != q.again.at:
		err = fmt.Errorf("%w: %d earlier and %d now", errUnsteady, q.again.at, q.to[n+1])
	}
	if err != nil {
		if atFault(err) && ctx.Err() == nil {
			c.plugin.Blame(fmt.Errorf("topic %s: %w", c.topic, err))
		}
		return c.unavailable(err)
	}
	copy(to, q.to[:n])
	c.remember(key, q.to[sample])
	return nil
}

// atFault reports whether err means an invalid answer, not a plugin that is down or slow.
func atFault(err error) bool {
	return !errors.Is(err, pluginpool.ErrNoPartitioner) && !errors.Is(err, partitionerrpc.ErrUnavailable) && !errors.Is(err, partitionerrpc.ErrDeadline)
}

// errUnsteady means that a plugin gave two different answers for one key.
var errUnsteady = errors.New("it gives different partitions for the same key")

func (c *remotePartitioner) unavailable(err error) *errcode.Error {
	return errcode.Wrap(errcode.PartitionerUnavailable, err, fmt.Sprintf("the partitioner of %s chose no partition: %v", c.topic, err),
		"nothing was written; try again, name a partition, or alter the topic's partitioner")
}

// sample selects the two keys to repeat. It returns one key of this call with its index, and copies a key of an earlier
// call into q.again.
func (c *remotePartitioner) sample(q *assignCall, keys *partition.Keys) (int, []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.turn++
	q.again.key, q.again.at = q.again.key[:0], partition.None
	if n := uint64(len(c.known)); n > 0 {
		old := &c.known[c.turn%n]
		q.again.key, q.again.at = append(q.again.key, old.key...), old.at
	}
	want := int(c.turn % uint64(keys.Len()))
	for i, key := range keys.All() {
		if i == want {
			return i, key
		}
	}
	return 0, nil // unreachable: want is below Len
}

// remember stores a key and its partition if there is room.
func (c *remotePartitioner) remember(key []byte, at partition.ID) {
	if len(key) > knownKeyBytesMax {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.known) == knownKeysMax {
		return
	}
	for i := range c.known {
		if bytes.Equal(c.known[i].key, key) {
			return
		}
	}
	c.known = append(c.known, knownKey{key: append([]byte(nil), key...), at: at})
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

// distinct returns the keys of the sample, each once.
func (r *recentKeys) distinct() *partition.Keys {
	r.mu.Lock()
	defer r.mu.Unlock()
	keys := &partition.Keys{}
	for i, key := range r.slots {
		seen := false
		for _, before := range r.slots[:i] {
			if bytes.Equal(before, key) {
				seen = true
				break
			}
		}
		if !seen {
			keys.Append(key)
		}
	}
	return keys
}
