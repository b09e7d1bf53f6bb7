package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

const (
	nonlinearizable anomaly = "nonlinearizable"
	wrongRemoval    anomaly = "wrong-removal"
)

// entry is the state of a key. Each value is written once.
type entry struct {
	value    string
	revision uint64
}

// access is a get, or an update by revision.
type access struct {
	update   bool
	expected uint64
	entry    // that was read or written; the revision is 0 for a refused update
}

var register = porcupine.Model{
	Init: func() any { return entry{} },
	Step: func(state, input, _ any) (bool, any) {
		now, a := state.(entry), input.(access)
		switch {
		case !a.update:
			return a.entry == now, now
		case a.revision == 0:
			return a.expected != now.revision, now
		}
		return a.expected == now.revision && a.revision > now.revision, a.entry
	},
}

// buckets is what the clients of a key-value bucket, and of a stream with deleted messages, have observed.
type buckets struct {
	begin   time.Time
	kv      jetstream.KeyValue // of the last broker
	deleted jetstream.Stream

	mu       sync.Mutex
	accesses map[string][]porcupine.Operation // by key; an update with an unknown outcome never returns
	present  map[uint64]bool                  // by sequence, unless the outcome of its deletion is unknown
}

// startBuckets starts two clients at each broker that race for a few keys, and one that publishes and deletes messages.
func startBuckets(t *testing.T, c *testcluster.Cluster, start func(run func(context.Context))) *buckets {
	b := &buckets{begin: time.Now(), accesses: map[string][]porcupine.Operation{}, present: map[uint64]bool{}}
	var js jetstream.JetStream
	for _, broker := range c.Brokers {
		nc, err := nats.Connect(broker.Address+","+c.URL(), nats.DontRandomize(), nats.MaxReconnects(-1), nats.ReconnectWait(100*time.Millisecond))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(nc.Close)
		js, _ = jetstream.New(nc) // only options fail
		testcluster.Await(t, "the bucket is created", func() (err error) {
			if b.kv, err = js.CreateKeyValue(t.Context(), jetstream.KeyValueConfig{Bucket: "b", Replicas: 3}); err == nil {
				b.deleted, err = js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "deleted", Replicas: 3, MaxAge: 100 * time.Hour})
			}
			return err
		})
		for range 2 {
			kv := b.kv
			start(func(ctx context.Context) { b.race(ctx, kv) })
		}
	}
	start(func(ctx context.Context) { b.delete(ctx, js) })
	return b
}

func (b *buckets) now() int64 { return int64(time.Since(b.begin)) }

func (b *buckets) note(key string, a access, call, done int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.accesses[key] = append(b.accesses[key], porcupine.Operation{Input: a, Call: call, Return: done})
}

func (b *buckets) get(ctx context.Context, kv jetstream.KeyValue, key string) (e entry, _ error) {
	call := b.now()
	switch got, err := kv.Get(ctx, key); {
	case err == nil:
		e = entry{string(got.Value()), got.Revision()}
	case !errors.Is(err, jetstream.ErrKeyNotFound):
		return e, err
	}
	b.note(key, access{entry: e}, call, b.now())
	return e, nil
}

func (b *buckets) race(ctx context.Context, kv jetstream.KeyValue) {
	for pause(ctx, 100*time.Millisecond) {
		key := fmt.Sprint(time.Since(b.begin)/time.Minute, ".", rand.IntN(2)) // new keys keep the histories short
		limited, cancel := context.WithTimeout(ctx, 2*time.Second)
		if e, err := b.get(limited, kv, key); err == nil && pause(ctx, 20*time.Millisecond) {
			a, call := access{update: true, expected: e.revision, entry: entry{value: fmt.Sprint(rand.Uint64())}}, b.now()
			if a.revision, err = kv.Update(limited, key, []byte(a.value), e.revision); err == nil || errors.Is(err, jetstream.ErrKeyExists) {
				b.note(key, a, call, b.now())
			} else {
				b.note(key, a, call, math.MaxInt64)
			}
		}
		cancel()
	}
}

// delete publishes messages, and deletes two of three.
func (b *buckets) delete(ctx context.Context, js jetstream.JetStream) {
	for pause(ctx, 100*time.Millisecond) {
		limited, cancel := context.WithTimeout(ctx, 2*time.Second)
		if ack, err := js.Publish(limited, "deleted", nil); err == nil {
			if stays := rand.IntN(3) == 0; stays || b.deleted.DeleteMsg(limited, ack.Sequence) == nil {
				b.mu.Lock()
				b.present[ack.Sequence] = stays
				b.mu.Unlock()
			}
		}
		cancel()
	}
}

// linearizable checks the history of a key that ends with a get. All writes are by revision, so an update with an unknown
// outcome has succeeded exactly if a get has returned its value.
func linearizable(history []porcupine.Operation) bool {
	revisions := map[string]uint64{}
	for _, o := range history {
		if a := o.Input.(access); !a.update {
			revisions[a.value] = a.revision
		}
	}
	var known []porcupine.Operation
	for _, o := range history {
		if a := o.Input.(access); o.Return == math.MaxInt64 {
			if a.revision = revisions[a.value]; a.revision == 0 {
				continue
			}
			o.Input = a
		}
		known = append(known, o)
	}
	return porcupine.CheckOperations(register, known)
}

// check returns the anomalies after the clients have ended.
func (b *buckets) check(t *testing.T) findings {
	found, accesses := findings{}, 0
	for _, key := range slices.Sorted(maps.Keys(b.accesses)) {
		testcluster.Await(t, "a key is read", func() error {
			_, err := b.get(t.Context(), b.kv, key)
			return err
		})
		if accesses += len(b.accesses[key]); !linearizable(b.accesses[key]) {
			found.add(nonlinearizable, "key %s: %+v", key, b.accesses[key])
		}
	}
	for sequence, want := range b.present {
		testcluster.Await(t, "a message is read", func() error {
			_, err := b.deleted.GetMsg(t.Context(), sequence)
			if err != nil && !errors.Is(err, jetstream.ErrMsgNotFound) {
				return err
			} else if (err == nil) != want {
				found.add(wrongRemoval, "sequence %d is present: %t", sequence, !want)
			}
			return nil
		})
	}
	if t.Logf("%d accesses to keys, %d messages that stay or are deleted", accesses, len(b.present)); accesses == 0 || len(b.present) == 0 {
		t.Error("the buckets were not used")
	}
	return found
}

func TestCheckerFindsStaleGetsAndSecondWinners(t *testing.T) {
	first := access{update: true, entry: entry{"a", 1}}
	for name, row := range map[string]struct {
		history []access
		unknown bool // the outcome of the first
		want    bool
	}{
		"in order":              {[]access{first, {entry: first.entry}, {update: true}}, false, true},
		"unknown and written":   {[]access{first, {}, {entry: first.entry}}, true, true},
		"stale get":             {[]access{first, {}}, false, false},
		"second winner":         {[]access{first, {update: true, entry: entry{"b", 2}}}, false, false},
		"refused by lost write": {[]access{first, {update: true}, {}}, true, false},
	} {
		var history []porcupine.Operation
		for i, a := range row.history {
			history = append(history, porcupine.Operation{Input: a, Call: int64(2 * i), Return: int64(2*i + 1)})
		}
		if row.unknown {
			history[0].Return = math.MaxInt64
		}
		if got := linearizable(history); got != row.want {
			t.Errorf("%s: %t", name, got)
		}
	}
}
