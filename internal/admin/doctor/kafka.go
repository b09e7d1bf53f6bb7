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
	ports := kafkaPorts(brokers)
	if d.network != nil {
		dialKafka(ctx, slices.Concat(ports...))
	}
	isReached := func(port []*kafkaAddress) bool {
		return slices.ContainsFunc(port, func(a *kafkaAddress) bool { return a.failure == nil })
	}
	for _, port := range ports {
		isForOthers := !isReached(port) && slices.ContainsFunc(ports, isReached)
		var addresses []string
		for _, a := range port {
			if a.failure == nil || isForOthers {
				addresses = append(addresses, a.address)
				continue
			}
			d.Warn("kafka", "correct its kafka.advertise, unless the clients reach that address from their machines",
				"broker %d sends Kafka clients to %s, which this machine cannot reach: %v", a.broker, a.address, a.failure)
		}
		if isForOthers {
			d.Note("kafka", "run trunkline doctor in the network of these clients too",
				"the clients of another port are sent to %s, which this machine cannot reach", strings.Join(addresses, ", "))
		} else if len(addresses) > 0 {
			d.OK("kafka", "its clients are sent to %s", strings.Join(addresses, ", "))
		}
	}
}

// kafkaAddress is an address that a broker advertises.
type kafkaAddress struct {
	broker  int32
	address string
	failure error // set by dialKafka
}

// kafkaPorts returns the addresses of the running brokers, by their position in kafka.listen.
func kafkaPorts(brokers []answer.ClusterBroker) (ports [][]*kafkaAddress) {
	for _, b := range brokers {
		if b.State != answer.StateRunning {
			continue
		}
		for i, address := range b.KafkaAddresses() {
			if i == len(ports) {
				ports = append(ports, nil)
			}
			ports[i] = append(ports[i], &kafkaAddress{broker: b.ID, address: address})
		}
	}
	return ports
}

func dialKafka(ctx context.Context, all []*kafkaAddress) {
	ctx, cancel := context.WithTimeout(ctx, Patience)
	defer cancel()
	var dials sync.WaitGroup
	for _, a := range all {
		dials.Go(func() {
			var nc net.Conn
			nc, a.failure = new(net.Dialer).DialContext(ctx, "tcp", a.address)
			if nc != nil {
				_ = nc.Close()
			}
		})
	}
	dials.Wait()
}

// ignoredConfigs reports each of Kafka's configurations that lacks its effect, once for all topics.
func (d *Report) ignoredConfigs(topics []answer.Topic) {
	names := make(map[string][]string) // of the topics, by configuration
	for _, t := range topics {
		for _, config := range t.Ignored {
			if !strings.HasPrefix(config, "compression=") { // an option of JetStream, which applications often cannot leave out
				names[config] = append(names[config], t.Name)
			}
		}
	}
	for _, config := range slices.Sorted(maps.Keys(names)) {
		where := names[config][0]
		if more := len(names[config]) - 1; more > 0 {
			where += fmt.Sprintf(" and %d more", more)
		}
		d.Note("topics", "docs/reference/settings.md lists the supported configurations; remove it with kafka-configs --delete-config",
			"the Kafka configuration %s is ignored in topic %s", config, where)
	}
}

// ExamineKafka finds brokers that Kafka's clients cannot reach, while they reach others.
func ExamineKafka(c *answer.Cluster) (all []Fault) {
	if !HasKafka(c) {
		return nil
	}
	ports := len(kafkaPorts(c.Brokers))
	owners := make(map[string]int32)
	for _, b := range c.Brokers {
		host, _, _ := net.SplitHostPort(b.Kafka)
		addresses := b.KafkaAddresses()
		shared := slices.IndexFunc(addresses, func(address string) bool {
			_, taken := owners[address]
			return taken
		})
		switch {
		case b.State != answer.StateRunning:
			continue
		case b.Kafka == "":
			all = append(all, Fault{
				true, fmt.Sprintf("broker %d has no Kafka port, so Kafka clients cannot use its partitions and groups", b.ID),
				"set its kafka.listen, and restart it",
			})
		case len(addresses) < ports:
			all = append(all,
				Fault{true, fmt.Sprintf("broker %d has only %d of %d Kafka ports, so clients of the other ports cannot use its partitions and groups",
					b.ID, len(addresses), ports),
					"give kafka.listen the same number of addresses on every broker, in the same order"})
		case shared >= 0:
			all = append(all, Fault{
				true, fmt.Sprintf("brokers %d and %d both send Kafka clients to %s", owners[addresses[shared]], b.ID, addresses[shared]),
				"give each its own kafka.advertise",
			})
		case ports == 1 && isLoopback(host) && b.Host != "" && !isLoopback(b.Host):
			all = append(all, Fault{
				false, fmt.Sprintf("broker %d sends Kafka clients to %s, which only its own machine reaches", b.ID, b.Kafka),
				"set its kafka.listen and kafka.advertise",
			})
		}
		for _, address := range addresses {
			owners[address] = b.ID
		}
	}
	return append(all, examineFollowerFetch(c.Brokers)...)
}

// examineFollowerFetch finds brokers that leave the consumers of a rack with the leaders, although others do not.
func examineFollowerFetch(brokers []answer.ClusterBroker) (all []Fault) {
	if !slices.ContainsFunc(brokers, func(b answer.ClusterBroker) bool { return b.FollowerFetch }) {
		return nil
	}
	for _, b := range brokers {
		switch {
		case b.State != answer.StateRunning:
		case !b.FollowerFetch:
			all = append(all, Fault{
				false, fmt.Sprintf("broker %d lacks kafka.follower_fetch, so Kafka consumers read from leaders in other racks", b.ID),
				"give it the same value on every broker, and restart them",
			})
		case b.Rack == "":
			all = append(all, Fault{
				false, fmt.Sprintf("broker %d has kafka.follower_fetch but no rack, so no Kafka consumer is sent to it", b.ID),
				"set its rack, and restart it",
			})
		}
	}
	return all
}

// HasKafka reports whether some broker has a port for Kafka's clients.
func HasKafka(c *answer.Cluster) bool {
	return slices.ContainsFunc(c.Brokers, func(b answer.ClusterBroker) bool { return b.Kafka != "" })
}
