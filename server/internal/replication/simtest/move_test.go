package simtest

import (
	"fmt"
	"slices"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestMovedRecordsSurviveAPowerLossWithoutSyncs(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{DiskBytes: 256 << 20, Env: []string{"TRUNKLINE_CLUSTER_BALANCE=off"}})
		c.CreateTopic("t", "replicas=1 sync=never")
		if a := c.Brokers[0].Ask("SEND t old"); a.Outcome != testcluster.Acked {
			t.Fatal(a.Line)
		}
		to := c.Others(c.Broker(c.WaitInSync("t")[0].Leader))[0]
		if err := to.Query(fmt.Sprint("CLUSTER MOVE t/0 to=", to.ID), new(any)); err != nil {
			t.Fatal(err)
		}
		to.WaitFor("t", "it has moved", func(p testcluster.Partition) bool { return slices.Equal(p.Replicas, []int{to.ID}) })
		sim.LoseAllUnsynced(c)
		testcluster.PowerLoss(to)
		to.Start()
		if got := to.ReadAll("t", 0); len(got) != 1 {
			t.Errorf("the records are %v", got)
		}
	})
}
