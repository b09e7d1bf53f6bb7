package cluster

import (
	"context"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/sync/errgroup"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// startWithCopies starts three brokers with the replicated topic t. leader waits until all replicas are in sync, and
// returns the index of the broker that leads.
func startWithCopies(t *testing.T, opts ...trunkline.Option) (_ []*testcluster.Broker, _ *trunkline.Client, leader func() int) {
	brokers := sim.Start(t, scenario.Options(3)).Brokers
	scenario.Ask(t, brokers[0], "TOPIC CREATE t replicas=3 segment.bytes=256KiB", "+OK")
	c, err := trunkline.Dial(t.Context(), brokers[0].Address, append(opts, trunkline.WithDialer(brokers[0].DialContext))...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return brokers, c, func() (index int) {
		harness.Eventually(t, "all replicas are in sync", func() bool {
			m, err := c.Metadata(t.Context(), "t")
			if err != nil || len(m.Topics[0].Partitions) == 0 {
				return false
			}
			p := m.Topics[0].Partitions[0]
			index = int(p.Leader) - 1
			return index >= 0 && len(p.ISR) == 3
		})
		return index
	}
}

func TestRetriesAreRecognizedByTheNextLeader(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		brokers, _, leader := startWithCopies(t)
		first := leader()
		requests := []string{scenario.IDRequest("a", ""), scenario.NumberedRequest(1, 0), scenario.NumberedRequest(1, 1)}
		scenario.Pipeline(t, brokers[first], "0 1 3", requests...)
		for n := range 40 {
			scenario.Pipeline(t, brokers[first], strconv.Itoa(5+2*n), scenario.NumberedRequest(2, n))
		}
		brokers[first].Kill()
		for _, s := range []*testcluster.Broker{brokers[(first+1)%3], brokers[(first+2)%3]} {
			if len(scenario.Glob(s, "dedup/*/*")) == 0 {
				t.Error("a follower has saved nothing at its roll")
			}
			c := s.Line()
			harness.Eventually(t, "there is another leader", func() bool {
				c.Send(scenario.IDRequest("b", ""))
				return strings.HasPrefix(c.Read(), "+OK")
			})
			scenario.Pipeline(t, s, "0 1 3 83 86", append(requests, scenario.NumberedRequest(2, 39), scenario.NumberedRequest(1, 2))...)
		}
	})
}

func TestProducerStoresEachRecordOnceAcrossLeaderKills(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		var acked, unknown atomic.Int64
		brokers, c, leader := startWithCopies(t, trunkline.WithHooks(trunkline.Hooks{Retried: func(r trunkline.Retried) {
			if r.Unknown {
				unknown.Add(1)
			}
		}}))
		ctx, cancel := context.WithTimeout(t.Context(), 3*harness.Patience)
		defer cancel()
		p, err := c.NewProducer(trunkline.WithBatchBytes(1024), trunkline.WithBufferBytes(64<<10))
		if err != nil {
			t.Fatal(err)
		}
		producing, stop := context.WithCancel(ctx)
		var load errgroup.Group
		defer func() { cancel(); _ = load.Wait() }()
		load.Go(func() error {
			for i := 0; producing.Err() == nil; i++ {
				_ = p.Produce(producing, "t", &trunkline.Message{Value: []byte(strconv.Itoa(i))}, func(a trunkline.Ack, err error) {
					if acked.Add(1); (err != nil || int(a.Offset) != i) && !t.Failed() {
						t.Errorf("record %d: offset %d, %v", i, a.Offset, err)
					}
				})
			}
			return p.Close(ctx)
		})
		progress := func() {
			goal := acked.Load() + 5000
			harness.Eventually(t, "records are acknowledged", func() bool { return acked.Load() > goal })
		}
		for range 3 {
			progress()
			s := brokers[leader()]
			s.Kill()
			progress()
			s.Start()
		}
		stop()
		if err := load.Wait(); err != nil {
			t.Fatal(err)
		}
		n := 0
		harness.ReadAll(t, brokers[leader()], "t/0", func(at, value string) {
			if value != strconv.Itoa(n) {
				t.Fatalf("%s has record %s", at, value)
			}
			n++
		})
		if t.Logf("%d records, %d batches with an unknown outcome", n, unknown.Load()); int64(n) != acked.Load() {
			t.Errorf("%d were acknowledged", acked.Load())
		}
	})
}
