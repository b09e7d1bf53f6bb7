package integration

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

func TestJetStreamRemovedJobIsRedrivenFromItsDeadLetter(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	js, made := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "W", Retention: jetstream.WorkQueuePolicy})
	c := scenario.CreateConsumer(t, made, jetstream.ConsumerConfig{Durable: "c", MaxDeliver: 1, AckWait: time.Hour})
	scenario.Publish(t, js, "W", "held", "failed")
	scenario.PullOne(t, c)
	scenario.Must(t, scenario.PullOne(t, c).Nak())
	harness.Eventually(t, "the job has left the queue", func() bool { return scenario.StreamState(t, made).Msgs == 1 })
	succeeds(t, s, nil, "group", "redrive", "W:c")
	scenario.WantFetch(t, c, "W=failed")
}
