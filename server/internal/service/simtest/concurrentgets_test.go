package simtest

import (
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestGetsOfOneConnectionShareTheirRoundTripsAndSeeEarlierPublishes(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		const gets, latency = 200, 5 * time.Millisecond
		c := sim.Start(t, testcluster.Options{})
		scenario.CreateStream(t, c.Brokers[0], jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}, Replicas: 3, AllowDirect: true})
		c.WaitReplicated()
		c.Network.SetLatency(latency)
		for _, b := range c.Brokers {
			nc := scenario.DialNATS(t, b)
			inbox := nc.NewInbox()
			answers, err := nc.SubscribeSync(inbox + ".*")
			scenario.Must(t, err)
			scenario.Must(t, nc.Flush())
			begin := time.Now()
			scenario.Must(t, nc.Publish("s", []byte(inbox)))
			for i := range gets {
				scenario.Must(t, nc.PublishRequest("$JS.API.DIRECT.GET.S.s", fmt.Sprint(inbox, ".", i), nil))
			}
			for range gets {
				m, err := answers.NextMsg(time.Minute)
				scenario.Must(t, err)
				if string(m.Data) != inbox {
					t.Fatalf("a get at %s returns %q with %v, want %q", b.Address, m.Data, m.Header, inbox)
				}
			}
			if waited := time.Since(begin); waited >= gets*latency { // on the simulated clock
				t.Errorf("the gets at %s took %v, so they have waited for each other", b.Address, waited)
			}
		}
	})
}
