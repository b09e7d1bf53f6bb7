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

func TestGetOfAReplacedLeaderReturnsNoOldValue(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{})
		config := jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}, Replicas: 3, AllowDirect: true, MaxMsgsPerSubject: 1}
		js, _ := scenario.CreateStream(t, c.Brokers[0], config)
		c.WaitReplicated()
		scenario.Publish(t, js, "s", "old")
		old := c.Broker(c.WaitInSync("S")[0].Leader)
		atOld := scenario.DialNATS(t, old)
		c.Isolate(old)
		other := c.Others(old)[0]
		other.WaitFor("S", "another broker leads", func(p testcluster.Partition) bool { return p.Leader > 0 && p.Leader != old.ID })
		atOther := scenario.DialNATS(t, other)
		_, err := atOther.Request("s", []byte("new"), time.Minute)
		scenario.Must(t, err)
		if m, err := atOld.Request("$JS.API.DIRECT.GET.S.s", nil, time.Minute); err == nil && m.Header.Get("Status") == "" {
			t.Errorf("the replaced leader returns %q", m.Data)
		}
		m, err := atOther.Request("$JS.API.DIRECT.GET.S.s", nil, time.Minute)
		scenario.Must(t, err)
		if string(m.Data) != "new" {
			t.Errorf("broker %d returns %q with %v", other.ID, m.Data, m.Header)
		}
	})
}

func TestGetNeedsNoCoordinator(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{})
		js, stream := scenario.CreateStream(t, c.Brokers[0], jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}, Replicas: 2, AllowDirect: true})
		scenario.CreateConsumer(t, stream, jetstream.ConsumerConfig{Durable: "c"})
		c.WaitReplicated()
		scenario.Publish(t, js, "s", "v")
		coordinator := scenario.Coordinator(t, c.Brokers, "S:c")
		leader, asked := c.Others(coordinator)[0], c.Others(coordinator)[1]
		scenario.Must(t, asked.Query(fmt.Sprintf("CLUSTER MOVE S/0 to=%d,%d", leader.ID, asked.ID), new(any)))
		scenario.AwaitMoved(t, asked)
		nc := scenario.DialNATS(t, asked)
		coordinator.Pause()
		m, err := nc.Request("$JS.API.DIRECT.GET.S.s", nil, 100*time.Millisecond) // on the simulated clock, before any election
		scenario.Must(t, err)
		if string(m.Data) != "v" {
			t.Errorf("got %q with %v", m.Data, m.Header)
		}
	})
}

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
