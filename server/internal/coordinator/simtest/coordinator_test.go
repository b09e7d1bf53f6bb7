package simtest

import (
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

func TestCommitWithoutReplicasIsAnsweredAndGroupsReturn(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(3))
		scenario.Ask(t, c.Brokers[0], "TOPIC CREATE orders", "+OK")
		for range 2 {
			scenario.Ask(t, c.Brokers[0], "SEND orders x", "+OK")
		}
		scenario.CommitBilling(t, c.Brokers[0], "orders/0@0", "orders/0@1")
		scenario.AwaitHealth(t, c)
		last := scenario.Coordinator(t, c.Brokers, "billing")
		member, generation := scenario.JoinBilling(t, last, "orders/0@1")
		for _, b := range c.Others(last) {
			b.Kill()
		}
		got := member.Ask("COMMIT billing "+generation+" orders/0@1") + member.Read()
		if strings.Contains(got, "+OK") || !strings.Contains(got, "-ERR ASYNC STALE_GENERATION") {
			t.Errorf("the member gets %q", got)
		}
		scenario.Ask(t, last, "GROUP RESTORE", "-ERR STORAGE_UNAVAILABLE 'the log of the consumer groups is not lost")
		scenario.AwaitAnswer(t, last, "CLUSTER INFO", `"below_min_insync":[{"topic":"__groups",`)
		c.Others(last)[0].Start()
		scenario.AwaitAnswer(t, last, "COMMITTED billing", `"offset":1`)
		scenario.CommitBilling(t, last, "orders/0@1", "orders/0@2")
	})
}

// The next coordinator has a stale view of the topic: all partitions were empty when it opened its own logs and last
// queried the other brokers.
func TestNextCoordinatorKeepsPositionsAndLateAcknowledgements(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(3))
		scenario.Ask(t, c.Brokers[0], "TOPIC CREATE orders partitions=3 replicas=1 sync=never", "+OK")
		for _, name := range []string{"orders:workers share=records ack=explicit", "second", "third"} { // billing gets the coordinator partition of the first
			scenario.Ask(t, c.Brokers[0], "GROUP CREATE "+name, "+OK")
		}
		for _, b := range c.Brokers {
			scenario.Query(b, "TOPIC INFO orders")
		}
		scenario.AwaitHealth(t, c)
		old := scenario.Coordinator(t, c.Brokers, "orders:workers")
		scenario.SendToEach(t, old, "x")
		const end = "orders/0@1 orders/1@1 orders/2@1"
		scenario.CommitBilling(t, old, "orders/0@0 orders/1@0 orders/2@0", end)
		sub, err := scenario.DialNATS(t, old).QueueSubscribeSync("orders", "workers")
		if err != nil {
			t.Fatal(err)
		}
		var replies []string
		for range 3 {
			m, err := sub.NextMsg(harness.Patience)
			if err != nil {
				t.Fatal(err)
			}
			replies = append(replies, m.Reply)
		}
		old.Stop()
		next := scenario.Coordinator(t, c.Others(old), "orders:workers")
		old.Start()
		scenario.AwaitHealth(t, c)
		for _, reply := range replies {
			if _, err := scenario.DialNATS(t, next).Request(reply, []byte("+ACK"), harness.Patience); err != nil {
				t.Fatal(err)
			}
		}
		if got := scenario.Query(next, "COMMITTED orders:workers"); strings.Count(got, `"offset":1`) != 3 {
			t.Errorf("after the acknowledgements: %s", got)
		}
		scenario.JoinBilling(t, next, end)
	})
}

func TestOrderedConsumerContinuesAtTheNextCoordinator(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(3))
		scenario.Ask(t, c.Brokers[0], "TOPIC CREATE orders", "+OK")
		scenario.Ask(t, c.Brokers[0], "GROUP CREATE orders:any ack=none", "+OK")
		scenario.AwaitHealth(t, c)
		old := scenario.Coordinator(t, c.Brokers, "orders:any")
		at := c.Others(old)[1]
		js, err := jetstream.New(scenario.DialNATS(t, at))
		if err != nil {
			t.Fatal(err)
		}
		ordered, err := js.OrderedConsumer(t.Context(), "orders", jetstream.OrderedConsumerConfig{})
		if err != nil {
			t.Fatal(err)
		}
		messages, err := ordered.Messages()
		if err != nil {
			t.Fatal(err)
		}
		defer messages.Stop()
		for _, value := range []string{"before", "after"} {
			scenario.AwaitAnswer(t, at, "SEND orders "+value, "+OK")
			if m, err := messages.Next(jetstream.NextMaxWait(harness.Patience)); err != nil || string(m.Data()) != value {
				t.Fatalf("got %v, %v, want %s", m, err, value)
			}
			old.Kill()
			scenario.Coordinator(t, c.Others(old), "orders:any")
		}
	})
}
