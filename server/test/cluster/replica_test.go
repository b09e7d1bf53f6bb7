package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

func TestRollingRestartFailsNoPublish(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.Start(t, scenario.Options(3)).Brokers
		scenario.Ask(t, b[0], "TOPIC CREATE t partitions=6", "+OK")
		all := harness.NewHistory("t")
		for i, stopped := range b {
			first := harness.StartLoad(t, b[(i+1)%3], "t", harness.LoadOptions{Name: fmt.Sprint(i, "a")})
			second := harness.StartLoad(t, b[(i+2)%3], "t", harness.LoadOptions{Name: fmt.Sprint(i, "b")})
			first.WaitMore(1000)
			if code := stopped.Stop(); code != 0 {
				t.Errorf("exit code %d", code)
			}
			first.WaitMore(1000)
			stopped.Start()
			scenario.AwaitInSync(t, stopped, "t", 3)
			all.Add(scenario.EndFlawless(t, first))
			all.Add(scenario.EndFlawless(t, second))
		}
		all.Check(t, b[0], 6)
	})
}

func TestSubscriptionsContinueAtEachLeader(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.Start(t, scenario.Options(3)).Brokers
		scenario.Ask(t, b[0], "TOPIC CREATE t replicas=1", "+OK")
		var subs []*harness.Line
		for _, s := range b {
			c := s.Line()
			c.Ask("SUB t 1")
			subs = append(subs, c)
		}
		deliver := func(value string) {
			t.Helper()
			scenario.Ask(t, b[2], "SEND t "+value, "+OK")
			for _, c := range subs {
				if head := c.Read(); !strings.HasPrefix(head, "MSG") || c.Read() != value {
					t.Fatalf("got %q for %s", head, value)
				}
			}
		}
		deliver("alone")
		scenario.Ask(t, b[1], "TOPIC ALTER t replicas=3", "+OK")
		scenario.AwaitInSync(t, b[1], "t", 3)
		deliver("replicated")
		b[0].Kill()
		subs = subs[1:]
		scenario.AwaitInSync(t, b[2], "t", 2)
		deliver("elected")
		b[0].Start()
		harness.Eventually(t, "the preferred leader leads again", func() bool { return scenario.Placements(t, b[2], "t")[0].Leader == 1 })
		deliver("returned")
	})
}

func TestAlterAddsReplicasUnderLoad(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.Start(t, scenario.Options(3)).Brokers
		scenario.Ask(t, b[0], "TOPIC CREATE t partitions=3 replicas=1 segment.bytes=256KiB", "+OK")
		load := harness.StartLoad(t, b[1], "t", harness.LoadOptions{})
		for n := 2; n <= 3; n++ {
			load.WaitMore(5000)
			scenario.Ask(t, b[2], fmt.Sprint("TOPIC ALTER t replicas=", n), "+OK")
			scenario.AwaitInSync(t, b[0], "t", n)
		}
		scenario.Ask(t, b[0], "TOPIC ALTER t partitions=4 accept_reorder=true", "+OK")
		load.WaitMore(5000)
		h := scenario.EndFlawless(t, load)
		scenario.AwaitEqualFiles(t, "t", b...)
		b[0].Stop()
		h.Check(t, b[1], 4)

		scenario.Ask(t, b[1], "TOPIC DELETE t", "+OK")
		scenario.Ask(t, b[1], "TOPIC CREATE t", "+OK") // with a replica on the broker that is down
		scenario.Ask(t, b[2], "SEND t new", "+OK t/0@0 ")
		b[0].Start()
		scenario.AwaitInSync(t, b[1], "t", 3)
		scenario.AwaitEqualFiles(t, "t", b...)
	})
}

// produceLine returns a PRODUCE of one record for t/0.
func produceLine(options, value string) string {
	var b record.Builder
	b.Reset(nil)
	b.Append(&record.Record{Value: []byte(value), Timestamp: time.Now().UnixMilli()})
	batch := b.Finish(0, 0)
	return fmt.Sprintf("PRODUCE t/0 %s %d\r\n%s", options, len(batch), []byte(batch))
}

func TestTooFewInSyncRefusesAcksAllAndHidesAcksOne(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.Start(t, scenario.Options(3)).Brokers
		scenario.Ask(t, b[0], "TOPIC CREATE t min.insync=3", "+OK")
		scenario.Ask(t, b[1], produceLine("acks=1", "first"), "+OK t/0@0 disk")
		if got := scenario.Read(t, b[2], "t/0@0", 10); len(got) != 1 {
			t.Errorf("a read after acks=1 gets %q", got)
		}
		b[2].Stop()
		scenario.Ask(t, b[0], produceLine("timeout=100ms", "late"), "-ERR TIMEOUT")
		c, want := b[0].Line(), []string{"first", "late"}
		harness.Eventually(t, "publishes are refused", func() bool {
			answer := c.Ask(produceLine("timeout=2s", "probe"))
			if strings.HasPrefix(answer, "-ERR TIMEOUT") {
				want = append(want, "probe")
			}
			return strings.HasPrefix(answer, "-ERR STORAGE_UNAVAILABLE 't/0 has fewer replicas in sync")
		})
		scenario.Ask(t, b[1], produceLine("acks=1", "hidden"), "+OK")
		if got := scenario.Read(t, b[1], "t/0@0", 10); len(got) != 1 {
			t.Errorf("records with two copies are visible: %q", got)
		}
		scenario.Ask(t, b[1], "TOPIC ALTER t min.insync=2", "+OK")
		scenario.Ask(t, b[1], "SEND t last", "+OK")
		if got, want := scenario.Read(t, b[1], "t/0@0", 100), append(want, "hidden", "last"); !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

func TestFollowerRestartsAfterTrimmedRecords(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.Start(t, scenario.Options(3)).Brokers
		scenario.Ask(t, b[0], "TOPIC CREATE t segment.bytes=64KiB", "+OK")
		scenario.Ask(t, b[0], "SEND t old", "+OK")
		b[2].Stop()
		scenario.Fill(t, b[0], "t", 3000)
		scenario.Ask(t, b[1], "TOPIC TRIM t/0@2017", "+OK") // usually inside a batch
		want := scenario.Read(t, b[1], "t/0@earliest", 500)
		b[2].Start()
		scenario.AwaitInSync(t, b[0], "t", 3)
		scenario.AwaitEqualFiles(t, "t", b[:2]...)
		b[0].Stop()
		b[1].Stop()
		if got := scenario.Read(t, b[2], "t/0@earliest", 500); len(got) != 500 || !slices.Equal(got, want) {
			t.Errorf("the last replica begins with other records: %.80q", got[:min(len(got), 1)])
		}
	})
}

func TestRetentionEmptiesFollowers(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.Start(t, scenario.Options(3)).Brokers
		scenario.Ask(t, b[0], "TOPIC CREATE t retention.time=1s", "+OK")
		scenario.Ask(t, b[0], "SEND t old", "+OK")
		for _, s := range b {
			harness.Eventually(t, "the segment is deleted", func() bool {
				paths := scenario.SegmentsOf(s, "t")
				return len(paths) == 1 && strings.HasSuffix(paths[0], "0001.log")
			})
		}
	})
}

func TestUnsyncedTopicContinuesAfterAllHaveCrashed(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.Start(t, scenario.Options(3)).Brokers
		scenario.Ask(t, b[0], "TOPIC CREATE t sync=never", "+OK")
		load := harness.StartLoad(t, b[0], "t", harness.LoadOptions{Ack: "page"})
		load.WaitMore(2000)
		for _, s := range b {
			s.Kill()
		}
		h := load.End()
		for _, s := range b {
			s.Start()
		}
		harness.Eventually(t, "there is a new leader", func() bool { return scenario.Placements(t, b[2], "t")[0].Epoch > 2 })
		scenario.AwaitInSync(t, b[2], "t", 3)
		h.Check(t, b[2], 1)
	})
}
