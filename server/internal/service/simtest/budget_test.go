package simtest

import (
	"bytes"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

const smallBudget = "limits: {payload: 64KiB, pending: 512KiB, pending_total: 4MiB}"

func TestLargeRecordsReachAllReadersWithinASmallBudget(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Brokers: 2, Kafka: true, Config: smallBudget})
		c.CreateTopic("t", "partitions=1 replicas=2 message.bytes=10MiB")
		k := kafkaAt(t, c, c.Broker(c.WaitInSync("t")[0].Leader))
		small, large := record.Record{Value: []byte("x")}, record.Record{Value: bytes.Repeat([]byte("x"), 600_000)}
		wantProduced(t, k, kafkaconn.Produce("t", 0, packedBatch(t, small, large, small)), nil)
		wantProduced(t, k, kafkaconn.Produce("t", 0, testcluster.Batch(string(large.Value[:300_000]))), nil)
		check := func(reader string, values []string) {
			if len(values) != 4 || len(values[1]) != 600_000 || values[2] != "x" || len(values[3]) != 300_000 {
				t.Errorf("%s gets %.5q", reader, values)
			}
		}
		var readers sync.WaitGroup
		for i := range 8 {
			b := c.Brokers[i%2]
			js, err := scenario.NewJetStream(scenario.DialNATS(t, b))
			scenario.Must(t, err)
			consumer, err := js.CreateConsumer(t.Context(), "t", jetstream.ConsumerConfig{Durable: fmt.Sprint("c", i)})
			scenario.Must(t, err)
			readers.Go(func() {
				var values []string
				for range 4 {
					values = append(values, string(scenario.PullOne(t, consumer).Data()))
				}
				check("a consumer", values)
			})
			readers.Go(func() { check("GET", scenario.Read(t, b, "t/0", 4)) })
		}
		readers.Wait()
	})
}

func TestStalledPartitionsQueueOnlyAPartOfTheBudget(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Alone: true, Kafka: true, Config: smallBudget})
		b := c.Brokers[0]
		scenario.Ask(t, b, "TOPIC CREATE t partitions=12", "+OK")
		k, batch := kafkaAt(t, c, b), kafkaconn.Batch(strings.Repeat("x", 200_000))
		thaw := b.FreezeDisk()
		queued := 0
		for id := range int32(12) {
			r := kafkaconn.Produce("t", id, batch)
			r.TimeoutMillis = 1000
			if kafkaconn.Code(k.Ask(r)) == kerr.RequestTimedOut.Code {
				queued++
			}
		}
		thaw()
		if queued != 6 {
			t.Errorf("%d batches of 400 kB are queued, want half of the budget", queued)
		}
		for id := range int32(12) {
			wantProduced(t, k, kafkaconn.Produce("t", id, batch), nil)
		}
	})
}
