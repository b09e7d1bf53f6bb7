package doctor

import (
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"

	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// kafka connects to the addresses to which Kafka's clients are sent. A broker only lists them, because they may be
// valid only outside of its container.
func (d *Report) kafka(ctx context.Context, brokers []answer.ClusterBroker) {
	brokers = slices.DeleteFunc(slices.Clone(brokers), func(b answer.ClusterBroker) bool { return b.Kafka == "" || b.State != answer.StateRunning })
	failures := make([]error, len(brokers))
	if d.network != nil {
		ctx, cancel := context.WithTimeout(ctx, Patience)
		defer cancel()
		var dials sync.WaitGroup
		for i, b := range brokers {
			dials.Go(func() {
				var nc net.Conn
				nc, failures[i] = new(net.Dialer).DialContext(ctx, "tcp", b.Kafka)
				if nc != nil {
					_ = nc.Close()
				}
			})
		}
		dials.Wait()
	}
	var addresses []string
	for i, b := range brokers {
		if failures[i] == nil {
			addresses = append(addresses, b.Kafka)
			continue
		}
		d.Warn("kafka", "correct its kafka.advertise, unless the clients reach that address from their machines",
			"broker %d sends Kafka's clients to %s, which this machine cannot reach: %v", b.ID, b.Kafka, failures[i])
	}
	if len(addresses) > 0 {
		d.OK("kafka", "its clients are sent to %s", strings.Join(addresses, ", "))
	}
}

// ignoredConfigs reports each of Kafka's configurations that lacks its effect, once for all topics.
func (d *Report) ignoredConfigs(topics []answer.Topic) {
	names := make(map[string][]string) // of the topics, by configuration
	for _, t := range topics {
		for _, config := range t.Ignored {
			names[config] = append(names[config], t.Name)
		}
	}
	for _, config := range slices.Sorted(maps.Keys(names)) {
		where := names[config][0]
		if more := len(names[config]) - 1; more > 0 {
			where += fmt.Sprintf(" and %d more", more)
		}
		d.Note("topics", "docs/settings.md lists those with an effect; remove it with kafka-configs --delete-config",
			"Kafka's configuration %s is ignored in topic %s", config, where)
	}
}

// ExamineKafka finds brokers that Kafka's clients cannot reach, while they reach others.
func ExamineKafka(c *answer.Cluster) (all []Fault) {
	if !HasKafka(c) {
		return nil
	}
	owners := make(map[string]int32)
	for _, b := range c.Brokers {
		host, _, _ := net.SplitHostPort(b.Kafka)
		switch other, taken := owners[b.Kafka]; {
		case b.State != answer.StateRunning:
			continue
		case b.Kafka == "":
			all = append(all, Fault{true, fmt.Sprintf("broker %d has no port for Kafka's clients, so they cannot use its partitions and groups", b.ID), "set its kafka.listen, and restart it"})
		case taken:
			all = append(all, Fault{true, fmt.Sprintf("brokers %d and %d both send Kafka's clients to %s", other, b.ID, b.Kafka), "give each its own kafka.advertise"})
		case isLoopback(host) && b.Host != "" && !isLoopback(b.Host):
			all = append(all, Fault{false, fmt.Sprintf("broker %d sends Kafka's clients to %s, which only its own machine reaches", b.ID, b.Kafka), "set its kafka.listen and kafka.advertise"})
		}
		owners[b.Kafka] = b.ID
	}
	return all
}

// HasKafka reports whether some broker has a port for Kafka's clients.
func HasKafka(c *answer.Cluster) bool {
	return slices.ContainsFunc(c.Brokers, func(b answer.ClusterBroker) bool { return b.Kafka != "" })
}
