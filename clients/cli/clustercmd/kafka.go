package clustercmd

import (
	"fmt"
	"net"
	"slices"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

// examineKafka finds brokers that Kafka's clients cannot reach, while they reach others.
func examineKafka(c *trunkline.Cluster) (all []Finding) {
	if !hasKafka(c) {
		return nil
	}
	owners := make(map[string]int32)
	for _, b := range c.Brokers {
		host, _, _ := net.SplitHostPort(b.Kafka)
		switch other, taken := owners[b.Kafka]; {
		case b.State != stateRunning:
			continue
		case b.Kafka == "":
			all = append(all, Finding{true, fmt.Sprintf("broker %d has no port for Kafka's clients, so they cannot use its partitions and groups", b.ID), "set its kafka.listen, and restart it"})
		case taken:
			all = append(all, Finding{true, fmt.Sprintf("brokers %d and %d both send Kafka's clients to %s", other, b.ID, b.Kafka), "give each its own kafka.advertise"})
		case isLoopback(host) && b.Host != "" && !isLoopback(b.Host):
			all = append(all, Finding{false, fmt.Sprintf("broker %d sends Kafka's clients to %s, which only its own machine reaches", b.ID, b.Kafka), "set its kafka.listen and kafka.advertise"})
		}
		owners[b.Kafka] = b.ID
	}
	return all
}

func hasKafka(c *trunkline.Cluster) bool {
	return slices.ContainsFunc(c.Brokers, func(b trunkline.ClusterBroker) bool { return b.Kafka != "" })
}
