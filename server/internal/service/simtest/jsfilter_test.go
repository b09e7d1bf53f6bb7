package simtest

import (
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

func TestNewFilterAppliesToAllMessagesAfterTheLastDelivery(t *testing.T) {
	nothing := func(*testing.T, jetstream.Consumer) {}
	tooSmall := func(t *testing.T, c jetstream.Consumer) {
		batch, err := c.FetchBytes(1)
		scenario.Must(t, err)
		for m := range batch.Messages() {
			t.Errorf("a request for one byte has got %q", m.Data())
		}
	}
	for name, row := range map[string]struct {
		maxDeliver int
		step       func(*testing.T, jetstream.Consumer)
		want       []string
	}{
		"no limit":               {-1, nothing, []string{"s.b=2", "s.b=4"}},
		"one delivery":           {1, nothing, []string{"s.b=2", "s.b=4"}},
		"a message was too long": {-1, tooSmall, []string{"s.b=4"}}, // the request has skipped the second message
	} {
		t.Run(name, func(t *testing.T) {
			sim.Run(t, func(t *testing.T) {
				js, stream := scenario.CreateStream(t, sim.StartServer(t), jetstream.StreamConfig{Name: "S", Subjects: []string{"s.*"}})
				config := jetstream.ConsumerConfig{Durable: "c", FilterSubject: "s.a", MaxDeliver: row.maxDeliver}
				c := scenario.CreateConsumer(t, stream, config)
				scenario.Publish(t, js, "s.a", "1")
				scenario.Publish(t, js, "s.b", "2")
				scenario.Publish(t, js, "s.a", "3")
				scenario.Publish(t, js, "s.b", "4")
				scenario.PullOne(t, c)
				row.step(t, c)
				config.FilterSubject = "s.b"
				c = scenario.CreateConsumer(t, stream, config)
				if pending := c.CachedInfo().NumPending; int(pending) != len(row.want) {
					t.Errorf("num_pending is %d, want %d", pending, len(row.want))
				}
				scenario.WantFetch(t, c, row.want...)
			})
		})
	}
}
