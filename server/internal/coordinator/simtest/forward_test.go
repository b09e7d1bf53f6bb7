package simtest

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

func TestAcknowledgementsDelayNoPublishesWhileGroupsAreOffline(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		cluster := sim.Start(t, scenario.Options(1))
		leader := cluster.Brokers[0]
		scenario.Ask(t, leader, "TOPIC CREATE t", "+OK t")
		scenario.Ask(t, leader, "GROUP CREATE w", "+OK")
		other := cluster.Add()
		leader.Kill()
		if err := leader.Files().Rename(leader.Dir("__groups", 0), filepath.Join(leader.Data, "away")); err != nil {
			t.Fatal(err)
		}
		leader.Start()
		scenario.AwaitConnected(t, leader, other)
		scenario.Ask(t, other, "SEND t before", "+OK t/0@0")
		c := other.Line()
		for range 20 { // each would wait for some seconds
			c.Send("PUB $JS.ACK.t.w.1.1.1.1700000000000000000.0 4\r\n+ACK\r\n")
		}
		if got := c.Ask("SEND t after"); !strings.HasPrefix(got, "+OK") {
			t.Errorf("the first acknowledgement: %s", got)
		}
		scenario.Ask(t, other, "SEND t after", "+OK t/0@")
	})
}

func TestQueueSubscriptionForManyTopicsWorksAtEachBroker(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		brokers := sim.Start(t, scenario.Options(2)).Brokers
		scenario.Ask(t, brokers[0], "GROUP CREATE w", "+OK")
		c := brokers[0].Line()
		for i := range 130 {
			if got := c.Ask(fmt.Sprintf("SEND x.%d old", i)); !strings.HasPrefix(got, "+OK") {
				t.Fatal(got)
			}
		}
		for i, b := range brokers {
			harness.Eventually(t, "the broker knows the topics", func() bool { return strings.HasPrefix(b.Line().Ask("GET x.129 1"), "MSG ") })
			sub := b.Line()
			if got := sub.Ask(fmt.Sprintf("SUB x.* workers%d 1", i)); got != "+OK" {
				t.Fatal(got)
			}
			scenario.Ask(t, b, "SEND x.1 new", "+OK")
			if got := []string{sub.Read(), sub.Read()}; got[1] != "new" {
				t.Errorf("broker %d: %q", i+1, got)
			}
		}
	})
}
