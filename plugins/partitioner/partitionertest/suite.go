// Package partitionertest contains the conformance tests for partitioner plugins. An implementation must pass Run
// directly, through gRPC, and as a process.
//
// The strategy may be anything. The core must be able to evaluate the plan, or for plans of KindCalled the answers must
// depend only on the key. The distribution of records is not tested.
package partitionertest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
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

// Cases returns the suite: each case opens a partitioner of its own.
func Cases() []Case {
	one := func(test func(TB, partitioner.Partitioner)) func(TB, Open) {
		return func(t TB, open Open) { test(t, open(t)) }
	}
	return []Case{
		{"describes itself", one(testDescribe)},
		{"plans fit their topic and can be evaluated", one(testPlan)},
		{"plans are the same each time", one(testDeterminism)},
		{"impossible numbers of partitions are refused", one(testRefused)},
		{"called plans have an answer for every key", one(testAssign)},
		{"answers do not depend on what is asked along", one(testAssignAlone)},
		{"answers are the same each time", one(testAssignAgain)},
		{"answers are the same after a restart", testRestart},
		{"an ended context is respected", one(testContext)},
		{"calls may run concurrently", one(testConcurrent)},
	}
}

func testDescribe(t TB, p partitioner.Partitioner) {
	d, err := p.Describe(t.Context())
	if err != nil || d.Name == "" || d.Version == "" {
		t.Fatalf("Describe must return a name and a version; got %+v, %v", d, err)
	}
}

func testPlan(t TB, p partitioner.Partitioner) {
	for _, count := range []int32{1, 2, 12, partition.CountMax} {
		plan, err := p.Plan(t.Context(), partitioner.PlanRequest{Topic: "orders", Partitions: count})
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

func testDeterminism(t TB, p partitioner.Partitioner) {
	r := partitioner.PlanRequest{Topic: "orders", Partitions: 7}
	one, err := p.Plan(t.Context(), r)
	if err != nil {
		t.Fatalf("%v", err)
	}
	two, err := p.Plan(t.Context(), r)
	if err != nil || one != two {
		t.Fatalf("the same request must get the same plan; got %+v, then %+v, %v", one, two, err)
	}
}

func testRefused(t TB, p partitioner.Partitioner) {
	for _, count := range []int32{-1, 0, partition.CountMax + 1} {
		if _, err := p.Plan(t.Context(), partitioner.PlanRequest{Topic: "orders", Partitions: count}); !errors.Is(err, partitioner.ErrRefused) {
			t.Errorf("a plan for %d partitions must be refused, because a topic has 1 to %d; the error is %v. Return partitioner.ErrRefused, "+
				"or over gRPC a status with a google.rpc.ErrorInfo of domain trunkline.partitioner and reason REFUSED", count, partition.CountMax, err)
			return
		}
	}
}

// called returns p as an Assigner, nil where its plans are evaluated by the core.
func called(t TB, p partitioner.Partitioner) partitioner.Assigner {
	t.Helper()
	plan, err := p.Plan(t.Context(), partitioner.PlanRequest{Topic: "orders", Partitions: 7})
	if err != nil {
		t.Fatalf("%v", err)
	}
	if plan.Kind != partition.KindCalled {
		return nil
	}
	a, ok := p.(partitioner.Assigner)
	if !ok {
		t.Fatalf("its plans are called, and it answers no calls")
	}
	return a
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

func testAssign(t TB, p partitioner.Partitioner) {
	a := called(t, p)
	if a == nil {
		return
	}
	for _, count := range []int32{1, 7, partition.CountMax} {
		for _, n := range []int{0, 1, keysMax} {
			keys := manyKeys(n)
			to := make([]partition.ID, n)
			for i := range to {
				to[i] = partition.None
			}
			if err := assign(t.Context(), a, partitioner.AssignRequest{Topic: "orders", Partitions: count, Keys: keys}, to); err != nil {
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

func testAssignAlone(t TB, p partitioner.Partitioner) {
	a := called(t, p)
	if a == nil {
		return
	}
	keys := manyKeys(100)
	together := make([]partition.ID, keys.Len())
	if err := assign(t.Context(), a, partitioner.AssignRequest{Topic: "orders", Partitions: 7, Keys: keys}, together); err != nil {
		t.Fatalf("%v", err)
	}
	calls, ctx := errgroup.WithContext(t.Context()) // only the first failure is reported
	calls.SetLimit(callsMax)
	for i, key := range keys.All() {
		calls.Go(func() error {
			var alone partition.Keys
			alone.Append(key)
			to := []partition.ID{partition.None}
			if err := assign(ctx, a, partitioner.AssignRequest{Topic: "orders", Partitions: 7, Keys: &alone}, to); err != nil {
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

// ask asks for the partitions of many keys.
func ask(t TB, a partitioner.Assigner) []partition.ID {
	t.Helper()
	keys := manyKeys(100)
	to := make([]partition.ID, keys.Len())
	if err := assign(t.Context(), a, partitioner.AssignRequest{Topic: "orders", Partitions: 7, Keys: keys}, to); err != nil {
		t.Fatalf("assign: %v", err)
	}
	return to
}

func testAssignAgain(t TB, p partitioner.Partitioner) {
	a := called(t, p)
	if a == nil {
		return
	}
	first := ask(t, a)
	for range 20 {
		if again := ask(t, a); !slices.Equal(first, again) {
			t.Fatalf("the same keys go to %v, and then to %v", first, again)
		}
	}
}

func testRestart(t TB, open Open) {
	one, two := open(t), open(t)
	before, after := called(t, one), called(t, two)
	if before == nil || after == nil {
		return
	}
	if first, then := ask(t, before), ask(t, after); !slices.Equal(first, then) {
		t.Errorf("the same keys go to %v, and by another process to %v; a hash with a random seed, such as Python's hash(), does that", first, then)
	}
}

func testContext(t TB, p partitioner.Partitioner) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := p.Plan(ctx, partitioner.PlanRequest{Topic: "orders", Partitions: 1}); !errors.Is(err, context.Canceled) {
		t.Errorf("Plan must return the error of an ended context; got %v", err)
	}
	if _, err := p.Describe(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("Describe must return the error of an ended context; got %v", err)
	}
	if a, ok := p.(partitioner.Assigner); ok {
		one := manyKeys(1)
		err := a.Assign(ctx, partitioner.AssignRequest{Topic: "orders", Partitions: 1, Keys: one}, make([]partition.ID, 1))
		if !errors.Is(err, context.Canceled) {
			t.Errorf("Assign must return the error of an ended context; got %v", err)
		}
	}
}

func testConcurrent(t TB, p partitioner.Partitioner) {
	var wg sync.WaitGroup
	for i := range int32(8) {
		wg.Go(func() {
			for range 20 {
				plan, err := p.Plan(t.Context(), partitioner.PlanRequest{Topic: "orders", Partitions: i + 1})
				if err != nil || plan.Partitions != i+1 {
					t.Errorf("plan for %d partitions: %+v, %v", i+1, plan, err)
					return
				}
			}
		})
	}
	wg.Wait()
}
