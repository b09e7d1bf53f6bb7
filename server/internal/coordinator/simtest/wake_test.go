package simtest

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

// With the fake clock, the test can detect a message that is delivered only by the consumer's periodic check, because
// it arrives late.
func TestConsumerOfARareSubjectIsWokenForIt(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		js, err := scenario.NewJetStream(scenario.DialNATS(t, sim.Start(t, scenario.Options(3)).Brokers[0]))
		scenario.Must(t, err)
		made, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}})
		scenario.Must(t, err)
		publish := func(subject string) {
			_, err := js.Publish(t.Context(), subject, nil)
			scenario.Must(t, err)
			<-time.After(30 * time.Millisecond)
		}
		config := jetstream.ConsumerConfig{Durable: "c", FilterSubject: "s.a.*", AckPolicy: jetstream.AckNonePolicy}
		c, err := made.CreateConsumer(t.Context(), config)
		scenario.Must(t, err)
		batch, err := c.Fetch(3)
		scenario.Must(t, err)
		for i, prefix := range []string{"s.a.", "s.a.", "s.b."} {
			for range 6 {
				publish("s.other")
			}
			config.FilterSubject = prefix + "*"
			_, err = made.UpdateConsumer(t.Context(), config)
			scenario.Must(t, err)
			publish(prefix + "1")
			if got := len(batch.Messages()); got != i+1 {
				t.Fatalf("%d messages, want %d", got, i+1)
			}
		}
	})
}
