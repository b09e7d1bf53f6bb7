package simtest

import (
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

func TestImpossibleReplicasAreRefused(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.Start(t, scenario.Options(3)).Brokers
		for _, row := range [][2]string{
			{"CREATE t replicas=4", "-ERR BAD_SETTING 'each replica needs a broker of its own, and the cluster has 3"},
			{"CREATE t replicas=0", "-ERR BAD_SETTING"},
			{"CREATE t replicas=2 min.insync=3", "-ERR BAD_SETTING 'min.insync=3 is more than replicas=2"},
			{"CREATE t replicas=2 storage=memory retention.bytes=1MiB", "-ERR BAD_SETTING 'the store memory supports only one"},
			{"CREATE t min.insync=3", "+OK"},
			{"ALTER t replicas=1 min.insync=2", "-ERR BAD_SETTING 'min.insync=2 is more than replicas=1"},
			{"ALTER t replicas=4", "-ERR BAD_SETTING"},
			{"ALTER t min.insync=4", "-ERR BAD_SETTING"},
		} {
			scenario.Ask(t, b[0], "TOPIC "+row[0], row[1])
		}
	})
}
