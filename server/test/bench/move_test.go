package bench

import (
	"flag"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"

	"github.com/trunkline-mq/trunkline/plugins/metadata/zookeeper/zookeepertest"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

var moveMiB = flag.Int("mib", 256, "MiB in each partition of BenchmarkMoves")

const (
	movePartitions = 12
	moveEvery      = 10 * time.Millisecond // four brokers on two cores then have time to spare
)

// latenciesUntil publishes 1 KiB at a fixed rate until done returns true, and returns the sorted latencies.
func latenciesUntil(tb testing.TB, p *trunkline.Producer, done func() bool) (all []time.Duration) {
	var mu sync.Mutex
	var over atomic.Bool
	var tasks sync.WaitGroup
	tasks.Go(func() {
		for !done() {
			<-time.After(200 * time.Millisecond)
		}
		over.Store(true)
	})
	m := &trunkline.Message{Value: make([]byte, 1<<10)}
	for n, due := 0, time.Now(); !over.Load(); n, due = n+1, due.Add(moveEvery) {
		<-time.After(time.Until(due))
		tasks.Add(1)
		answered := func(_ trunkline.Ack, err error) {
			defer tasks.Done()
			mu.Lock()
			defer mu.Unlock()
			if all = append(all, time.Since(due)); err != nil {
				tb.Error(err)
			}
		}
		if err := p.Produce(tb.Context(), fmt.Sprint("t/", n%movePartitions), m, answered); err != nil {
			answered(trunkline.Ack{}, err)
		}
	}
	tasks.Wait()
	slices.Sort(all)
	return all
}

// BenchmarkMoves compares the latency of publishes while a fourth broker gets its share with that before.
func BenchmarkMoves(b *testing.B) {
	describe()
	ctx, zk := b.Context(), zookeepertest.Start(b)
	start := func() *harness.Server {
		return harness.StartIn(b, []string{"TRUNKLINE_CLUSTER_BALANCE=off"}, "--zookeeper", zk.Address)
	}
	brokers := []*harness.Server{start(), start(), start()}
	c, err := trunkline.Dial(ctx, brokers[0].Client)
	must(b, err)
	defer func() { _ = c.Close() }()
	awaitCluster(b, brokers)
	createInSync(b, c, "t", movePartitions, copies)
	p, err := c.NewProducer()
	must(b, err)
	large := &trunkline.Message{Value: make([]byte, 256<<10)}
	for n := range movePartitions * *moveMiB << 20 / len(large.Value) {
		must(b, p.Produce(ctx, fmt.Sprint("t/", n%movePartitions), large, func(trunkline.Ack, error) {}))
	}
	must(b, p.Flush(ctx))
	start()
	quiet := func() []time.Duration {
		end := time.Now().Add(20 * time.Second)
		return latenciesUntil(b, p, func() bool { return time.Now().After(end) })
	}
	quiet() // the disk is still busy with the records
	before := quiet()
	plan, err := c.Rebalance(ctx, trunkline.MoveOptions{})
	must(b, err)
	during := latenciesUntil(b, p, func() bool {
		left, err := c.Moves(ctx, "")
		return err != nil || left.Count == 0
	})
	after := quiet() // the old copies are still being deleted
	p99 := func(all []time.Duration) time.Duration { return all[len(all)*99/100] }
	fmt.Printf("%d moves of %d MiB at %d MiB/s took %v; p99 before %v, during %v, after %v; longest during %v\n",
		plan.Count, plan.Bytes>>20, plan.Rate>>20, time.Duration(len(during))*moveEvery, p99(before), p99(during), p99(after), slices.Max(during))
	b.ReportMetric(float64(p99(during))/float64(p99(before)), "p99-during/quiet")
}
