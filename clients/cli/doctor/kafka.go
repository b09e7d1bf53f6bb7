package doctor

import (
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

// kafka connects to the addresses to which Kafka's clients are sent. A broker only lists them, because they may be
// valid only outside of its container.
func (d *Report) kafka(ctx context.Context, brokers []trunkline.ClusterBroker) {
	brokers = slices.DeleteFunc(slices.Clone(brokers), func(b trunkline.ClusterBroker) bool { return b.Kafka == "" || b.State != "running" })
	failures := make([]error, len(brokers))
	if !d.inside {
		ctx, cancel := context.WithTimeout(ctx, Patience)
		defer cancel()
		var dials sync.WaitGroup
		for i, b := range brokers {
			dials.Go(func() {
				var nc net.Conn
				if nc, failures[i] = new(net.Dialer).DialContext(ctx, "tcp", b.Kafka); nc != nil {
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
func (d *Report) ignoredConfigs(topics []trunkline.Topic) {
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
