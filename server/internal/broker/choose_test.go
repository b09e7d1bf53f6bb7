package broker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
)

// oracle answers as a plugin would: by the length of a key.
type oracle struct {
	mu    sync.Mutex
	sizes []int // of the calls
	err   error
	wait  func(call int) // may be nil
}

func (o *oracle) Assign(_ context.Context, _ time.Time, keys *partition.Keys, to []partition.ID) *errcode.Error {
	o.mu.Lock()
	o.sizes = append(o.sizes, keys.Len())
	call, err := len(o.sizes), o.err
	o.mu.Unlock()
	if o.wait != nil {
		o.wait(call)
	}
	if err != nil {
		return errcode.From(err, errcode.PartitionerUnavailable)
	}
	for i, key := range keys.All() {
		to[i] = partition.ID(len(key) % 3)
	}
	return nil
}

func (*oracle) Agrees(context.Context, *pluginpool.Process) bool { return true }

func (*oracle) SampledKeys() [][]byte { return nil }

func calledTopic(t *testing.T, o assigner) *Topic {
	t.Helper()
	e, err := partition.NewEvaluator(partition.Plan{Kind: partition.KindCalled, Partitions: 3})
	if err != nil {
		t.Fatal(err)
	}
	return &Topic{Plan: e, remote: o, state: &topicState{}}
}

func TestChooseAllSplitsManyKeysIntoCalls(t *testing.T) {
	o := &oracle{}
	var keys partition.Keys
	for n := range 2*KeyBatchMax + 1 {
		keys.Append([]byte(strings.Repeat("x", n)))
	}
	to := make([]partition.ID, keys.Len())
	if err := calledTopic(t, o).ChooseAll(t.Context(), time.Now(), &keys, to); err != nil || !slices.Equal(o.sizes, []int{KeyBatchMax, KeyBatchMax, 1}) {
		t.Fatalf("calls of %v keys: %v", o.sizes, err)
	}
	for i, at := range to {
		if at != partition.ID(i%3) {
			t.Errorf("key %d goes to %d", i, at)
		}
	}
}

func TestAheadMakesOnePartitionerCallPerWrite(t *testing.T) {
	o := &oracle{}
	topic := calledTopic(t, o)
	var a KeyPrefetch
	key := func(i int) []byte { return []byte(strings.Repeat("k", i)) }
	const n = 20
	for i := range n {
		at, err := a.Choose(t.Context(), topic, key(i), 0, func(keys *partition.Keys) {
			for j := i + 1; j < n; j++ {
				keys.Append(key(j))
			}
		})
		if err != nil || at != partition.ID(i%3) {
			t.Errorf("key %d goes to %d, %v", i, at, err)
		}
	}
	if !slices.Equal(o.sizes, []int{n}) {
		t.Errorf("calls of %v keys", o.sizes)
	}
	// A guess that was wrong, and a plan that has changed since, are asked for again.
	none := func(*partition.Keys) {}
	guess := func(keys *partition.Keys) { keys.Append([]byte("guess")) }
	for _, step := range []struct {
		topic *Topic
		key   string
		calls int
	}{{topic, "a", 2}, {topic, "other", 3}, {topic, "b", 4}, {calledTopic(t, o), "guess", 5}} {
		more := guess
		if step.key == "other" {
			more = none
		}
		at, err := a.Choose(t.Context(), step.topic, []byte(step.key), 0, more)
		if err != nil || at != partition.ID(len(step.key)%3) || len(o.sizes) != step.calls {
			t.Errorf("%s: %d, %v, %d calls", step.key, at, err, len(o.sizes))
		}
	}
	o.err = errors.New("broken")
	if at, err := a.Choose(t.Context(), topic, []byte("x"), 0, none); err == nil || at != partition.None {
		t.Errorf("a failure gives %d", at)
	}
	o.err = nil
	if at, err := a.Choose(t.Context(), topic, []byte("x"), 0, none); err != nil || at != 1 {
		t.Errorf("after a failure: %d, %v", at, err)
	}
}

// Two partitioner calls are in flight concurrently, and a third has not started. Choose must wait only for the call
// that contains its key.
func TestKeyPrefetchReturnsResultsWhileAnotherCallIsPending(t *testing.T) {
	const n = 100
	var both sync.WaitGroup
	both.Add(2)
	waiting := &oracle{wait: func(call int) {
		if call <= 2 {
			both.Done()
			both.Wait()
		}
	}}
	topic, other := calledTopic(t, waiting), calledTopic(t, waiting)
	asked := []*KeyBatch{NewKeyBatch(topic), NewKeyBatch(other), NewKeyBatch(topic)}
	key := func(i int) []byte { return []byte(strings.Repeat("k", i)) }
	for i := range n {
		asked[i*2/n*2].Add(key(i))
		if i%10 == 0 {
			asked[1].Add(key(i))
		}
	}
	var a KeyPrefetch
	a.Expect(asked)
	var wg sync.WaitGroup
	for _, q := range asked[:2] {
		wg.Go(func() { q.Ask(t.Context()) })
	}
	none := func(*partition.Keys) { t.Error("what was asked is asked again") }
	for i := range n / 2 {
		if i%5 == 4 {
			continue // its record was refused before
		}
		at, err := a.Choose(t.Context(), topic, key(i), 0, none)
		if err != nil || at != partition.ID(i%3) {
			t.Fatalf("key %d goes to %d, %v", i, at, err)
		}
		if i%10 == 0 {
			if at, err := a.Choose(t.Context(), other, key(i), 0, none); err != nil || at != partition.ID(i%3) {
				t.Fatalf("key %d of the other topic goes to %d, %v", i, at, err)
			}
		}
	}
	wg.Wait()
	waiting.err = errors.New("broken")
	asked[2].Ask(t.Context())
	for i := n / 2; i < n; i++ { // of one question, which failed: nobody is asked again
		if at, err := a.Choose(t.Context(), topic, key(i), 0, none); err == nil || at != partition.None {
			t.Fatalf("key %d goes to %d", i, at)
		}
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	unasked := NewKeyBatch(calledTopic(t, waiting))
	unasked.topic.Meta.Name = "t"
	unasked.Add([]byte("k"))
	a.Expect([]*KeyBatch{unasked})
	if _, err := a.Choose(ended, unasked.topic, []byte("k"), 0, none); err == nil || !errors.Is(err, context.Canceled) {
		t.Errorf("an ended connection: %v", err)
	}
}

func TestRecentKeysAreABoundedSample(t *testing.T) {
	var r recentKeys
	r.add([]byte(strings.Repeat("x", recentKeyBytesMax+1)))
	for range 3 {
		r.add([]byte("twice"))
	}
	r.add(nil)
	if got := r.all(); len(got) != 4 {
		t.Errorf("%d keys", len(got))
	}
	for i := range 200 * recentMax {
		r.add(fmt.Appendf(nil, "key %d", i))
	}
	keys := r.all()
	late := 0
	for _, key := range keys {
		var n int
		if _, err := fmt.Sscanf(string(key), "key %d", &n); err == nil && n > 50*recentMax {
			late++
		}
	}
	if len(keys) != recentMax || late < recentMax/2 {
		t.Errorf("%d keys, %d of them late ones", len(keys), late)
	}
	if n := testing.AllocsPerRun(2000, func() { r.add([]byte("key 1234")) }); n != 0 {
		t.Errorf("%v allocations a key", n)
	}
}

func BenchmarkChoose(b *testing.B) {
	e, err := partition.NewEvaluator(partition.Plan{Kind: partition.KindMurmur2, Partitions: 64})
	if err != nil {
		b.Fatal(err)
	}
	topic := &Topic{Plan: e, state: &topicState{}}
	var a KeyPrefetch
	key := []byte("customer-0000042")
	b.Run("kind=murmur2/key=16", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			_, _ = a.Choose(context.Background(), topic, key, 0, nil)
		}
	})
}
