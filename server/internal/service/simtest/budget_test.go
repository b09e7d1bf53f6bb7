package simtest

import (
	"bytes"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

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

func TestGetByTimeDoesNotWaitForItsOwnMemory(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Alone: true, Kafka: true, Config: smallBudget})
		b := c.Brokers[0]
		scenario.Ask(t, b, "TOPIC CREATE t partitions=2", "+OK")
		large := record.Record{Timestamp: time.Now().UnixMilli(), Value: make([]byte, 600_000)}
		for id := range int32(2) {
			wantProduced(t, kafkaAt(t, c, b), kafkaconn.Produce("t", id, packedBatch(t, large)), nil)
		}
		m, err := scenario.DialNATS(t, b).Request("$JS.API.STREAM.MSG.GET.t", []byte(`{"start_time":"1999-01-01T00:00:00Z"}`), time.Second)
		scenario.Must(t, err)
		if len(m.Data) < len(large.Value) {
			t.Errorf("got %s", m.Data)
		}
	})
}

func TestCompressedBatchWithARemovedRecordIsReadWithinASmallBudget(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Alone: true, Kafka: true, Config: smallBudget})
		b := c.Brokers[0]
		_, s := scenario.CreateStream(t, b, bucketConfig)
		large := withHeaders("$KV.b.x")
		large.Value = make([]byte, 600_000)
		wantProduced(t, kafkaAt(t, c, b), kafkaconn.Produce("KV_b", 0, packedBatch(t, large, large)), nil)
		m, err := s.GetLastMsgForSubject(t.Context(), "$KV.b.x")
		scenario.Must(t, err)
		if m.Sequence != 2 || len(m.Data) != len(large.Value) {
			t.Errorf("revision %d has %d bytes", m.Sequence, len(m.Data))
		}
		fetched := kafkaAt(t, c, b).Ask(kafkaconn.Fetch("KV_b", 0, 1)).(*kmsg.FetchResponse).Topics[0].Partitions[0]
		if fetched.ErrorCode != 0 || record.Batch(fetched.RecordBatches).Count() != 1 {
			t.Errorf("the fetch has the code %d and %d bytes, want one record", fetched.ErrorCode, len(fetched.RecordBatches))
		}
	})
}

func TestOnlyKafkaOffsetsWithoutRoomAreRefused(t *testing.T) {
	const partitions = 64
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Alone: true, Kafka: true, Config: smallBudget})
		scenario.Ask(t, c.Brokers[0], fmt.Sprint("TOPIC CREATE t partitions=", partitions), "+OK")
		k := kafkaAt(t, c, c.Brokers[0])
		// commit returns the codes of the first and the last partition.
		commit := func(group, count, metadataBytes int) (first, last int16) {
			topic := kmsg.OffsetCommitRequestTopic{Topic: "t"}
			for id := range int32(count) {
				one := kmsg.OffsetCommitRequestTopicPartition{Partition: id, Metadata: new(strings.Repeat("m", metadataBytes))}
				topic.Partitions = append(topic.Partitions, one)
			}
			r := &kmsg.OffsetCommitRequest{Version: 9, Group: fmt.Sprint("g", group), Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{topic}}
			all := k.Ask(r).(*kmsg.OffsetCommitResponse).Topics[0].Partitions
			return all[0].ErrorCode, all[count-1].ErrorCode
		}
		const groups = 20 // with all their offsets, they need more than 5 MiB
		for group := range groups {
			commit(group, 1, 4096)
		}
		var first, last int16
		for group := range groups {
			first, last = commit(group, partitions, 4096)
		}
		if first != 0 || last != kerr.InvalidCommitOffsetSize.Code {
			t.Errorf("the known partition gets %d, and a new partition %d", first, last)
		}
		if code, _ := commit(groups, 1, 0); code != kerr.GroupMaxSizeReached.Code {
			t.Errorf("a new group gets %d", code)
		}
	})
}
