package sim

import (
	"slices"

	"github.com/trunkline-mq/trunkline/server/internal/service"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// Service returns the service of a running broker, for steps between which no protocol pauses.
func Service(c *testcluster.Cluster, b *testcluster.Broker) *service.Service {
	return machineOf(c, b).process.Load().server.Service()
}

func machineOf(c *testcluster.Cluster, b *testcluster.Broker) *machine {
	machines := c.Platform.(*world).machines
	i := slices.IndexFunc(machines, func(m *machine) bool { return m.broker == b })
	return machines[i]
}
