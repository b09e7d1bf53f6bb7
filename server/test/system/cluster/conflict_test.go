package cluster

import (
	"slices"
	"sync"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestConflictingCommandsReportRemainingState(t *testing.T) {
	t.Parallel()
	brokers := testcluster.Start(t, scenario.Options(3, "cluster: {balance: off, move_rate: 4KiB}")).Brokers
	run := shellAt(t, brokers[0])
	run("trunkline topic create t --partitions 2 --replicas 1 && trunkline cluster move t/0 --to 1 && trunkline cluster move t/1 --to 1", true, "…")
	scenario.FillTo(t, brokers[0], "t/0", 1_000_000)
	scenario.FillTo(t, brokers[0], "t/1", 1_000_000)

	var command sync.WaitGroup
	command.Go(func() { shellAt(t, brokers[1])("trunkline cluster rebalance", false, "…moves were cancelled…") })
	scenario.AwaitAnswer(t, brokers[0], "CLUSTER MOVES", `"state":"copying"`)
	run("trunkline cluster cancel", true, "…no move is pending\n")
	command.Wait()

	run("trunkline cluster drain 1 --no-wait && trunkline cluster rebalance --no-wait", true, "…")
	run("trunkline cluster rm 1", false, "…broker 1 still has replicas of t/0, t/1…")
	run("trunkline cluster cancel t/0", false, "…moves that were not cancelled: 1; t/0: its move continues…")
	run("trunkline cluster cancel 1 && trunkline cluster moves --wait", true, "…no move is pending for 1\nno replicas need to move\n")

	run("trunkline cluster move t/0 --to 2 --no-wait && trunkline cluster undrain 1 --no-wait", true, "…")
	scenario.AwaitAnswer(t, brokers[0], "CLUSTER MOVES", `"state":"copying"`)
	run("trunkline cluster restart-check 2", false, "…t/0 …no replica to spare…")
	brokers[1].Kill()
	scenario.AwaitAnswer(t, brokers[0], "CLUSTER MOVES", `"state":"stalled","reason":"broker 2 is down`)
	run("trunkline cluster cancel t/0", true, "…no move is pending for t/0\n")
	scenario.Ask(t, brokers[0], "SEND t/0 x", "+OK t/0@100 ")
}

func TestCommandsGiveAPartitionBackToItsFirstReplica(t *testing.T) {
	t.Parallel()
	brokers := testcluster.Start(t, scenario.Options(3, "cluster: {balance: off}")).Brokers
	run := shellAt(t, brokers[1])
	run("trunkline topic create t && trunkline cluster move t/0 --to 1,2,3", true, "…")
	for _, command := range []string{"move t/0 --to 1,2,3", "rebalance"} {
		brokers[0].Stop()
		brokers[0].Start()
		scenario.AwaitConnected(t, brokers...)
		harness.Eventually(t, "the broker is in sync", func() bool { return slices.Contains(scenario.Placements(t, brokers[1], "t")[0].ISR, 1) })
		run("trunkline cluster restart-check 2 --wait && trunkline cluster "+command, true, "…")
		if p := scenario.Placements(t, brokers[1], "t")[0]; p.Leader != 1 {
			t.Errorf("after %s: %+v", command, p)
		}
	}
}
