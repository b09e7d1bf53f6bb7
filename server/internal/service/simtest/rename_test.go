package simtest

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

func TestStreamServesSubjectsThatItDoesNotRecord(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b, k := startAlone(t)
		js, stream := scenario.CreateStream(t, b, jetstream.StreamConfig{
			Name: "S", Subjects: []string{"s.*"}, SubjectTransform: &jetstream.SubjectTransformConfig{Source: "s.*", Destination: "moved.$1"},
		})
		original, err := js.Conn().SubscribeSync("s.a")
		scenario.Must(t, err)
		scenario.Publish(t, js, "s.a", "1")
		_, err = original.NextMsg(time.Second)
		scenario.Must(t, err)
		l := b.Line()
		for _, request := range []string{"BEGIN", "SEND s.b 2", "COMMIT"} {
			scenario.Request(t, l, request, "+OK…")
		}
		wantProduced(t, k, kafkaconn.Produce("S", 0, packedBatch(t, withHeaders("", "Nats-Subject", "s.kafka"))), nil)

		info, err := stream.Info(t.Context(), jetstream.WithSubjectFilter(">"))
		scenario.Must(t, err)
		if got := info.State.Subjects; len(got) != 3 || got["moved.a"]+got["moved.b"]+got["s.kafka"] != 3 {
			t.Errorf("subjects: %v", got)
		}
		scenario.WantFetch(t, scenario.CreateConsumer(t, stream, jetstream.ConsumerConfig{Durable: "c", FilterSubject: "moved.*"}), "moved.a=1", "moved.b=2")
		_, err = stream.GetLastMsgForSubject(t.Context(), "moved.a")
		scenario.Must(t, err)
		scenario.Must(t, stream.Purge(t.Context(), jetstream.WithPurgeSubject("moved.a")))
		_, err = stream.GetLastMsgForSubject(t.Context(), "moved.a")
		scenario.WantAPIError(t, err, jetstream.JSErrCodeMessageNotFound)
		scenario.ExpectOK(t, l, "SUB S@earliest 1")
		scenario.Expect(t, l, "…MSG S/0@1 …")
	})
}

func TestKeyValueStoreKeepsLastValueOfTransformedKey(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.StartServer(t)
		config := bucketConfig
		config.Subjects = []string{"$KV.b.>", "sensors.*"}
		config.SubjectTransform = &jetstream.SubjectTransformConfig{Source: "sensors.*", Destination: "$KV.b.$1"}
		js, _ := scenario.CreateStream(t, b, config)
		scenario.Publish(t, js, "sensors.a", "1", "2")
		kv, err := js.KeyValue(t.Context(), "b")
		scenario.Must(t, err)
		_, err = kv.Update(t.Context(), "a", []byte("3"), 2)
		scenario.Must(t, err)
		scenario.WantMessages(t, b, "KV_b", "3")
	})
}
