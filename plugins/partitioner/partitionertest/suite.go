// Package partitionertest contains the conformance tests for partitioner plugins. An implementation must pass Run
// directly, through gRPC, and as a process.
//
// The strategy may be anything. The core must be able to evaluate the plan, or for plans of KindCalled the answers must
// depend only on the key. The distribution of records is not tested. A partitioner may refuse some topics, but must
// accept one of those that the tests try.
package partitionertest

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/plugins/partitioner"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// TB is the part of *testing.T that the tests use.
type TB interface {
	Helper()
	Context() context.Context
	Logf(format string, args ...any)
	Errorf(format string, args ...any)
	Fatalf(format string, args ...any)
	Cleanup(f func())
}

// Open returns a partitioner. Everything it starts ends with the test (Cleanup).
type Open func(t TB) partitioner.Partitioner

// Case is one thing that the core relies on.
type Case struct {
	Name string
	Run  func(t TB, open Open)
}

// Run runs every case on t. To run them separately, range over Cases.
func Run(t TB, open Open) {
	for _, c := range Cases() {
		t.Logf("%s", c.Name)
		c.Run(t, open)
	}
}

// Topic is the topic for which the tests ask.
type Topic struct {
	Name     string            // empty: orders
	Settings map[string]string // without the prefix "partitioner."
}

// Cases returns the suite for a topic without settings: each case opens a partitioner of its own.
func Cases() []Case { return CasesFor(Topic{}) }

// CasesFor returns the suite for a topic.
func CasesFor(topic Topic) []Case {
	topic.Name = cmp.Or(topic.Name, "orders")
	one := func(test func(TB, subject)) func(TB, Open) {
		return func(t TB, open Open) { test(t, newSubject(t, open(t), topic)) }
	}
	return []Case{
		{"describes itself", func(t TB, open Open) { testDescribe(t, open(t)) }},
		{"plans fit their topic and can be evaluated", one(testPlan)},
		{"plans are the same each time", one(testDeterminism)},
		{"impossible numbers of partitions are refused", one(testRefused)},
		{"called plans have an answer for every key", one(testAssign)},
		{"answers do not depend on what is asked along", one(testAssignAlone)},
		{"answers are the same each time", one(testAssignAgain)},
		{"answers are the same after a restart", func(t TB, open Open) { testRestart(t, open, topic) }},
		{"an ended context is respected", one(testContext)},
		{"calls may run concurrently", one(testConcurrent)},
		{"unknown settings are refused", func(t TB, open Open) { testUnknownSetting(t, open(t), topic) }},
		{"settings affect only their topic", func(t TB, open Open) { testSeparateSettings(t, open(t), topic) }},
	}
}

func testDescribe(t TB, p partitioner.Partitioner) {
	d, err := p.Describe(t.Context())
	if err != nil || d.Name == "" || d.Version == "" {
		t.Fatalf("Describe must return a name and a version; got %+v, %v", d, err)
	}
}

func testPlan(t TB, p subject) {
	for _, count := range p.counts {
		plan, err := p.plan(t.Context(), count)
		if err != nil || plan.Partitions != count || plan.Version != 0 {
			t.Fatalf("a plan for %d partitions must have that number and no version; got %+v, %v", count, plan, err)
		}
		eval, err := partition.NewEvaluator(plan)
		if err != nil {
			t.Fatalf("the plan for %d partitions cannot be evaluated: %v", count, err)
		}
		if plan.Kind == partition.KindCalled {
			continue // its own test
		}
		for _, key := range []string{"", "a", "orders", "\x00\xff"} {
			if id := eval.ForKey([]byte(key)); id < 0 || int32(id) >= count {
				t.Fatalf("key %q of %d partitions goes to %d", key, count, id)
			}
		}
	}
}

func testDeterminism(t TB, p subject) {
	for _, count := range triedCounts {
		one, first := p.plan(t.Context(), count)
		two, second := p.plan(t.Context(), count)
		if one != two || (first == nil) != slices.Contains(p.counts, count) || (first == nil) != (second == nil) {
			t.Fatalf("the same request must get the same plan or refusal; got %+v, %v, then %+v, %v", one, first, two, second)
		}
	}
}

func testRefused(t TB, p subject) {
	for _, count := range []int32{-1, 0, partition.CountMax + 1} {
		if _, err := p.plan(t.Context(), count); !errors.Is(err, partitioner.ErrRefused) {
			t.Errorf("a plan for %d partitions must be refused, because a topic has 1 to %d; the error is %v. Return partitioner.ErrRefused, "+
				"or over gRPC a status with a google.rpc.ErrorInfo of domain trunkline.partitioner and reason REFUSED", count, partition.CountMax, err)
			return
		}
	}
}

const (
	// keysMax is the size of the server's largest call: 256 keys, and two that are repeated as a check.
	keysMax = 258
	// callsMax is the number of calls that one connection of the server has in progress.
	callsMax = 4
	// patience is how long the suite waits for one answer. It is long, because the machine may be busy.
	patience = 20 * time.Second
)

// errLate separates a missing answer from a wrong one.
var errLate = errors.New("the answer is late, not wrong: the plugin hangs or is too slow, or the machine is too busy")

// assign asks again when the answer is late. The growing pause lets the plugin finish the calls that were given up.
func assign(ctx context.Context, a partitioner.Assigner, r partitioner.AssignRequest, to []partition.ID) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	pauses := backoff.Backoff{Min: time.Millisecond, Max: time.Second}
	for try := 1; ; try++ {
		if err := a.Assign(ctx, r, to); !errors.Is(err, context.DeadlineExceeded) {
			return err
		}
		if pauses.Wait(ctx, try) != nil {
			return fmt.Errorf("%w (no answer within %v)", errLate, patience)
		}
	}
}

// manyKeys are short and long ones, an empty one among them.
func manyKeys(n int) *partition.Keys {
	var keys partition.Keys
	for i := range n {
		key := fmt.Appendf(nil, "%d customer", i*7919)
		keys.Append(bytes.Repeat(key, i%5))
	}
	return &keys
}

func testAssign(t TB, p subject) {
	for _, count := range p.counts {
		a := p.assigner(t, count)
		if a == nil {
			continue
		}
		for _, n := range []int{0, 1, keysMax} {
			keys := manyKeys(n)
			to := make([]partition.ID, n)
			for i := range to {
				to[i] = partition.None
			}
			if err := assign(t.Context(), a, p.request(count, keys), to); err != nil {
				t.Fatalf("%d keys for %d partitions: %v", n, count, err)
			}
			for i, key := range keys.All() {
				if to[i] < 0 || int32(to[i]) >= count {
					t.Fatalf("key %q of %d partitions goes to %d", key, count, to[i])
				}
			}
		}
	}
}

func testAssignAlone(t TB, p subject) {
	a := p.assigner(t, p.counts[0])
	if a == nil {
		return
	}
	keys := manyKeys(100)
	together := make([]partition.ID, keys.Len())
	if err := assign(t.Context(), a, p.request(p.counts[0], keys), together); err != nil {
		t.Fatalf("%v", err)
	}
	calls, ctx := errgroup.WithContext(t.Context()) // only the first failure is reported
	calls.SetLimit(callsMax)
	for i, key := range keys.All() {
		calls.Go(func() error {
			var alone partition.Keys
			alone.Append(key)
			to := []partition.ID{partition.None}
			if err := assign(ctx, a, p.request(p.counts[0], &alone), to); err != nil {
				return fmt.Errorf("key %q alone: %w", key, err)
			}
			if to[0] != together[i] {
				return fmt.Errorf("key %q goes to %d among other keys, and alone to %d; both must be the same", key, together[i], to[0])
			}
			return nil
		})
	}
	if err := calls.Wait(); err != nil {
		t.Errorf("%v", err)
	}
}

func testAssignAgain(t TB, p subject) {
	first := p.answers(t)
	for range 20 {
		if again := p.answers(t); !slices.Equal(first, again) {
			t.Fatalf("the same keys go to %v, and then to %v", first, again)
		}
	}
}

func testRestart(t TB, open Open, topic Topic) {
	before, after := newSubject(t, open(t), topic), newSubject(t, open(t), topic)
	if first, then := before.answers(t), after.answers(t); !slices.Equal(first, then) {
		t.Errorf("the same keys go to %v, and by another process to %v; a hash with a random seed, such as Python's hash(), does that", first, then)
	}
}

func testContext(t TB, p subject) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := p.plan(ctx, p.counts[0]); !errors.Is(err, context.Canceled) {
		t.Errorf("Plan must return the error of an ended context; got %v", err)
	}
	if _, err := p.Describe(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("Describe must return the error of an ended context; got %v", err)
	}
	if a, ok := p.Partitioner.(partitioner.Assigner); ok {
		err := a.Assign(ctx, p.request(p.counts[0], manyKeys(1)), make([]partition.ID, 1))
		if !errors.Is(err, context.Canceled) {
			t.Errorf("Assign must return the error of an ended context; got %v", err)
		}
	}
}

func testConcurrent(t TB, p subject) {
	var wg sync.WaitGroup
	for i := range 8 {
		count := p.counts[i%len(p.counts)]
		wg.Go(func() {
			for range 20 {
				plan, err := p.plan(t.Context(), count)
				if err != nil || plan.Partitions != count {
					t.Errorf("plan for %d partitions: %+v, %v", count, plan, err)
					return
				}
			}
		})
	}
	wg.Wait()
}

func testUnknownSetting(t TB, p partitioner.Partitioner, topic Topic) {
	c, ok := p.(partitioner.Configurable)
	if !ok {
		return
	}
	settings := map[string]string{"no-such-setting": "no such value"}
	maps.Copy(settings, topic.Settings)
	if _, err := c.WithSettings(t.Context(), settings); err == nil {
		t.Errorf("the setting no-such-setting must be refused, so that a misspelt name is noticed")
	}
}

func testSeparateSettings(t TB, p partitioner.Partitioner, topic Topic) {
	plain := subject{Partitioner: p, topic: topic.Name}
	plain.counts, _ = plain.acceptedCounts(t)
	if len(plain.counts) == 0 { // it needs settings
		return
	}
	before := plain.answers(t)
	newSubject(t, p, topic).answers(t)
	if after := plain.answers(t); !slices.Equal(before, after) {
		t.Errorf("the keys of a topic without settings go to %v, and to %v after another topic has given settings", before, after)
	}
}
