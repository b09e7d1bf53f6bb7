package simtest

import (
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestQueueGroupContinuesAfterADamagedRecord(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.Start(t, testcluster.Options{Alone: true}).Brokers[0]
		for _, value := range []string{"first", strings.Repeat("x", 1000), "third"} {
			scenario.Ask(t, b, "SEND t "+value, "+OK")
		}
		scenario.FlipByte(t, b, scenario.SegmentsOf(b, "t")[0], 500)
		scenario.Ask(t, b, "GROUP CREATE t:workers share=records ack=none start=earliest", "+OK")
		member := b.Line()
		scenario.ExpectOK(t, member, "SUB t workers 1")
		scenario.ExpectLines(t, member, "MSG t/0@0 1 5", "first", "MSG t/0@2 1 5", "third")
		if !strings.Contains(b.Log(), "skips damaged records") {
			t.Error("the damage is not logged")
		}
	})
}
