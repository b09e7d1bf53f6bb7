package cluster

import (
	"slices"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

func TestPartitionBelowMinInSyncIsRebuilt(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		brokers := sim.Start(t, scenario.Options(3, "cluster: {balance: off}")).Brokers
		scenario.Ask(t, brokers[0], "TOPIC CREATE t replicas=2 min.insync=2", "+OK")
		scenario.Ask(t, brokers[0], "CLUSTER MOVE t/0 to=1,2", "DATA")
		scenario.AwaitHolders(t, brokers, "t", 1, 2)
		scenario.Ask(t, brokers[0], "SEND t x", "+OK t/0@0")
		brokers[0].Kill() // usually before the follower has got the high watermark
		scenario.Ask(t, brokers[1], "CLUSTER REMOVE 1", "DATA")
		scenario.AwaitAnswer(t, brokers[2], "SEND t y", "+OK t/0@")
		if got := scenario.Read(t, brokers[2], "t/0@earliest", 1); !slices.Equal(got, []string{"x"}) {
			t.Error(got)
		}
	})
}

func TestReplicaOfARemovedBrokerIsReportedAsMissing(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		brokers := sim.Start(t, scenario.Options(3, "")).Brokers
		scenario.Ask(t, brokers[0], "TOPIC CREATE t replicas=3", "+OK")
		brokers[2].Stop()
		scenario.AwaitAnswer(t, brokers[0], "CLUSTER REMOVE 3", `"moves"`)
		scenario.AwaitAnswer(t, brokers[0], "CLUSTER INFO", `"missing":1`)
	})
}
