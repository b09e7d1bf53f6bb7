package simtest

import (
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestColdRepairRestoresAnAbortedBatchWithItsRecords(t *testing.T) {
	runCold(t, "partitions=1", func(t *testing.T, c coldCluster) {
		scenario.Ask(t, c.leader(), "TOPIC ALTER t local.bytes=1GiB segment.time=10s", "+OK")
		w := newStepwise(t, c.Cluster, "one")
		w.send(strings.Repeat("x", 1000)).end(false)
		w.send("a").send("b").end(true)
		<-time.After(time.Minute)
		isWhole := make(map[*testcluster.Broker]func() bool)
		for _, b := range c.Brokers {
			isWhole[b] = scenario.FlipByte(t, b, scenario.SegmentsOf(b, "t")[0], 500)
		}
		<-time.After(2 * time.Minute)
		for _, b := range c.Others(c.leader()) {
			if !isWhole[b]() {
				t.Errorf("broker %d has not restored the segment", b.ID)
			}
		}
		for _, b := range c.Brokers {
			scenario.WantMessages(t, b, "t", "a b")
		}
	})
}
