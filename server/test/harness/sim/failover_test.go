package sim_test

import (
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

var failovers = flag.Int("failovers", 8, "how often TestFailoverKeepsAcknowledgedRecords starts a cluster and takes its leader away")

// leaderFaults are the ways in which a leader fails. Each returns the function that ends the fault.
var leaderFaults = []struct {
	name  string
	begin func(c *testcluster.Cluster, leader *testcluster.Broker) (end func())
}{
	{"kill", func(_ *testcluster.Cluster, b *testcluster.Broker) func() {
		b.Kill()
		return b.Start
	}},
	{"stop", func(_ *testcluster.Cluster, b *testcluster.Broker) func() {
		b.Stop()
		return b.Start
	}},
	{"power loss", func(_ *testcluster.Cluster, b *testcluster.Broker) func() {
		testcluster.PowerLoss(b)
		return b.Start
	}},
	{"wipe", func(_ *testcluster.Cluster, b *testcluster.Broker) func() {
		b.Wipe()
		return b.Start
	}},
	{"pause", func(_ *testcluster.Cluster, b *testcluster.Broker) func() {
		b.Pause()
		return b.Resume
	}},
	{"cut", func(c *testcluster.Cluster, b *testcluster.Broker) func() {
		c.Isolate(b)
		return c.Heal
	}},
	{"frozen disk", func(_ *testcluster.Cluster, b *testcluster.Broker) func() { return b.FreezeDisk() }},
	{"full disk", func(_ *testcluster.Cluster, b *testcluster.Broker) func() { return b.FillDisk(0) }},
}

// publisher writes to orders/0, and remembers the acknowledged records.
type publisher struct {
	sent  int
	acked []testcluster.Record
}

func (p *publisher) publish(b *testcluster.Broker) error {
	p.sent++
	value := fmt.Sprintf("%020000d", p.sent) // large enough to use up the blocks that a log has reserved
	answer := b.Ask(testcluster.Produce("orders/0", testcluster.Batch(value)))
	if answer.Outcome != testcluster.Acked {
		return fmt.Errorf("the answer is %q", answer.Line)
	}
	p.acked = append(p.acked, testcluster.Record{Offset: answer.Offset, Value: value})
	return nil
}

func (p *publisher) check(t *testing.T, b *testcluster.Broker) {
	t.Helper()
	stored := b.ReadAll("orders", 0)
	for _, r := range p.acked {
		if !slices.Contains(stored, r) {
			t.Errorf("broker %d lacks the record that was acknowledged at offset %d", b.ID, r.Offset)
		}
	}
}

func TestFailoverKeepsAcknowledgedRecords(t *testing.T) {
	for round := range *failovers {
		fault := leaderFaults[round%len(leaderFaults)]
		t.Run(fault.name, func(t *testing.T) {
			sim.Run(t, func(t *testing.T) {
				c := sim.Start(t, testcluster.Options{})
				c.CreateTopic("orders", "partitions=1 replicas=3")
				leader := c.Broker(c.WaitInSync("orders")[0].Leader)
				other := c.Others(leader)[0]
				var p publisher
				testcluster.Await(t, "the first record is stored", func() error { return p.publish(other) })

				end := fault.begin(c, leader)
				other.WaitFor("orders", "another broker leads and stores records", func(now testcluster.Partition) bool {
					return p.publish(other) == nil && now.Leader > 0 && now.Leader != leader.ID
				})
				p.check(t, other)

				end()
				c.WaitInSync("orders")
				p.check(t, leader)
				testcluster.Await(t, "all copies are equal", func() error { return c.CompareCopies("orders", 0) })
			})
		})
	}
}

func TestLoneServerKeepsAcknowledgedRecordsInAPowerLoss(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Alone: true})
		c.CreateTopic("orders", "partitions=1")
		b := c.Brokers[0]
		var p publisher
		for range 10 {
			testcluster.Await(t, "a record is stored", func() error { return p.publish(b) })
			testcluster.PowerLoss(b)
			b.Start()
		}
		p.check(t, b)
		if code := b.Stop(); code != 0 {
			t.Errorf("the exit code is %d", code)
		}
	})
}

func TestIncludedPluginsRunAndAreReloaded(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Alone: true})
		for _, request := range []string{
			"TOPIC CREATE cache storage=memory retention.bytes=1MiB partitions=2 partitioner=jump", "SEND cache#a one", "SEND files one",
			"PLUGIN RELOAD storage/memory", "PLUGIN RELOAD storage/filelog", "PLUGIN RELOAD partitioner/jump", "PLUGIN RELOAD metadata/embedded",
			"SEND cache#a two", "SEND files two", "TOPIC CREATE other",
		} {
			answer := c.Brokers[0].Ask(request)
			isSecond := strings.HasSuffix(request, "two")
			if answer.Line == "" || strings.HasPrefix(answer.Line, "-ERR") || isSecond && answer.Offset != 1 {
				t.Errorf("%s: %q", request, answer.Line)
			}
		}
	})
}

// This is the control for all tests with PowerLoss.
func TestUnsyncedRecordsSurviveAKillButNotEveryPowerLoss(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Alone: true})
		c.CreateTopic("orders", "partitions=1 sync=never")
		b := c.Brokers[0]
		var p publisher
		survives := func(fault func(...*testcluster.Broker)) bool {
			testcluster.Await(t, "a record is stored", func() error { return p.publish(b) })
			fault(b)
			b.Start()
			return len(b.ReadAll("orders", 0)) == len(p.acked)
		}
		if !survives(testcluster.Kill) {
			t.Error("the end of the process has lost a record")
		}
		harness.Eventually(t, "a power loss takes a record", func() bool { return !survives(testcluster.PowerLoss) })
	})
}

func TestStartWaitsForTheMetadataStore(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Brokers: 1})
		b := c.Brokers[0]
		b.Stop()
		c.Stores[0].Kill()
		time.AfterFunc(50*time.Second, c.Stores[0].Restart)
		b.Start()
		c.WaitConnected()
	})
}
