package cluster

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

// The test also kills the broker to which the client is connected.
func TestSubscriptionReadsOtherPartitionsWhileBrokerIsDown(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		brokers := sim.Start(t, scenario.Options(3)).Brokers
		scenario.Ask(t, brokers[0], "TOPIC CREATE orders partitions=3 replicas=1", "+OK orders")
		c, err := trunkline.Dial(t.Context(), brokers[0].Address, trunkline.WithDialer(brokers[0].DialContext))
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = c.Close() }()
		p, err := c.NewProducer()
		if err != nil {
			t.Fatal(err)
		}
		publish := func(value string, partitions ...int) {
			t.Helper()
			for _, id := range partitions {
				if _, err := p.ProduceSync(t.Context(), fmt.Sprintf("orders/%d", id), &trunkline.Message{Value: []byte(value)}); err != nil {
					t.Fatal(err)
				}
			}
		}
		m, err := c.Metadata(t.Context(), "orders")
		if err != nil {
			t.Fatal(err)
		}
		led := func(broker int32) int {
			return slices.IndexFunc(m.Topics[0].Partitions, func(p trunkline.Partition) bool { return p.Leader == broker })
		}
		one, two, three := led(1), led(2), led(3)
		publish("old", one, two, three)
		brokers[2].Kill()
		all, err := c.Subscribe(t.Context(), "orders@earliest")
		if err != nil {
			t.Fatal(err)
		}
		defer all.Stop()
		recent, err := c.Subscribe(t.Context(), "orders")
		if err != nil {
			t.Fatal(err)
		}
		defer recent.Stop()
		expect := func(sub *trunkline.Subscription, want ...string) {
			t.Helper()
			var got []string
			for r, err := range sub.Messages(t.Context()) {
				if errors.Is(err, trunkline.ErrUnavailable) {
					continue
				}
				if err != nil {
					t.Fatal(err)
				}
				if got = append(got, fmt.Sprintf("%d %s", r.Partition, r.Value)); len(got) == len(want) {
					break
				}
			}
			slices.Sort(got)
			slices.Sort(want)
			if !slices.Equal(got, want) {
				t.Errorf("got %q, want %q", got, want)
			}
		}
		at := func(id int, value string) string { return fmt.Sprintf("%d %s", id, value) }
		expect(all, at(one, "old"), at(two, "old"))
		publish("new", one, two)
		expect(all, at(one, "new"), at(two, "new"))
		expect(recent, at(one, "new"), at(two, "new"))
		brokers[0].Kill()
		publish("newer", two)
		expect(all, at(two, "newer"))
		expect(recent, at(two, "newer"))
		brokers[2].Start()
		brokers[0].Start()
		publish("last", one, two, three)
		expect(all, at(three, "old"), at(one, "last"), at(two, "last"), at(three, "last"))
		expect(recent, at(one, "last"), at(two, "last"), at(three, "last"))
	})
}
