package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

func TestPartitionsOfAKilledBrokerReturnWithIt(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		brokers := sim.Start(t, scenario.Options(3)).Brokers
		scenario.Ask(t, brokers[0], "TOPIC CREATE orders partitions=3 replicas=1", "+OK orders")
		for id := range 3 {
			scenario.Ask(t, brokers[0], fmt.Sprintf("SEND orders/%d before", id), "+OK")
		}
		sub := brokers[0].Line()
		if got := sub.Ask("SUB orders 1"); got != "+OK" {
			t.Fatal(got)
		}
		offline := slices.Index(scenario.LeadersOf(t, brokers[0], "orders"), 2)
		brokers[1].Kill()
		scenario.Ask(t, brokers[2], fmt.Sprintf("SEND orders/%d during", offline),
			fmt.Sprintf("-ERR STORAGE_UNAVAILABLE 'orders/%d is offline: broker 2 cannot be reached", offline))
		scenario.Ask(t, brokers[2], "TOPIC CREATE new partitions=4", "+OK new") // on the others
		for id := range 4 {
			scenario.Ask(t, brokers[0], fmt.Sprintf("SEND new/%d x", id), "+OK")
		}
		down := 0
		for id := range 3 {
			c := brokers[0].Line()
			if got := c.Ask(fmt.Sprintf("SEND orders/%d during", id)); strings.HasPrefix(got, "-ERR STORAGE_UNAVAILABLE") && strings.Contains(got, "broker 2") {
				down++
			} else if !strings.HasPrefix(got, "+OK") {
				t.Error(got)
			}
		}
		for range 6 {
			scenario.Ask(t, brokers[0], "SEND orders anywhere", "+OK orders/")
		}
		if down != 1 {
			t.Errorf("%d partitions are offline", down)
		}
		for _, want := range []string{
			"trunkline_ready 1\n", `trunkline_broker_up{broker="2"} 0`, `trunkline_broker_up{broker="3"} 1`,
			`trunkline_partitions{state="online"} 3`, `trunkline_partitions{state="offline"} 0`, // its own ones
		} {
			if got := scenario.Metrics(t, brokers[0]); !strings.Contains(got, want) {
				t.Errorf("/metrics has no %s", want)
			}
		}
		brokers[1].Start()
		scenario.AwaitConnected(t, brokers...)
		for id := range 3 {
			scenario.Ask(t, brokers[2], fmt.Sprintf("SEND orders/%d after", id), "+OK")
		}
		for n := map[string]int{}; n["after"] < 3; {
			sub.Read()
			n[sub.Read()]++
		}
		harness.Eventually(t, "all records are read", func() bool { return len(scenario.Read(t, brokers[2], "orders", 100)) == 14 })
	})
}
