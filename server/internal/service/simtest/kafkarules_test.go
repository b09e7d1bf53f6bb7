package simtest

import (
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestRefusedBatchNamesItsRecordsAndItsProducerContinues(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b, k := startAlone(t)
		scenario.Ask(t, b, "TOPIC CREATE t cleanup=compact", "+OK")
		bad := packedBatch(t, withHeaders("a"), withHeaders(""), withHeaders("b"), withHeaders(""))
		bad.SetProducer(7, 0, 0)
		named := wantProduced(t, k, kafkaconn.Produce("t", 0, bad), kerr.InvalidRecord).ErrorRecords
		if len(named) != 2 || named[0].RelativeOffset != 1 || named[1].RelativeOffset != 3 {
			t.Errorf("the refusal names %+v", named)
		}
		good := kafkaconn.Batch("a")
		good.SetProducer(7, 0, 4)
		wantProduced(t, k, kafkaconn.Produce("t", 0, good), nil)
	})
}

func TestKafkaConfigurationAppliesOrIsListedAsIgnored(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b, k := startAlone(t)
		k.Ask(kafkaconn.CreateTopic("t", 1, 1, "message.timestamp.after.max.ms=60000", "message.timestamp.difference.max.ms=3600000",
			"compression.type=gzip", "preallocate=false", "retention.ms=100", "max.message.bytes=1048576"))
		b.Stop()
		b.Start()
		wantAnswer(t, b.Line(), "TOPIC INFO t", `"ignored":["compression.type=gzip","retention.ms=100 (1000 applies)"]`)
		for distance, want := range map[time.Duration]string{-2 * time.Hour: "before.max.ms", -2 * time.Minute: "+OK", 2 * time.Minute: "after.max.ms"} {
			wantAnswer(t, b.Line(), hpub("t", "Timestamp: "+time.Now().Add(distance).Format(time.RFC3339)), want)
		}
	})
}

func TestProduceRefusesTimestampBeyondTheLimit(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b, k := startAlone(t)
		k.Ask(kafkaconn.CreateTopic("t", 1, 1, "message.timestamp.after.max.ms=3600000"))
		late := kafkaconn.Produce("t", 0, packedBatch(t, withHeaders(""), record.Record{Timestamp: time.Now().UnixMicro()}))
		wantProduced(t, k, late, kerr.InvalidTimestamp)
		scenario.Ask(t, b, "TOPIC ALTER t timestamps=append", "+OK")
		wantProduced(t, k, late, nil)
	})
}

func TestFetchWithMinimumWaitsOnlyWithoutBacklog(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b, k := startAlone(t)
		scenario.Ask(t, b, "TOPIC CREATE plain", "+OK")
		scenario.Ask(t, b, "TOPIC CREATE compacted cleanup=compact", "+OK")
		for _, topic := range []string{"plain", "compacted"} {
			for i := range 10 {
				wantProduced(t, k, kafkaconn.Produce(topic, 0, kafkaconn.Batch(fmt.Sprintf("%100d", i))), nil)
			}
			for offset, waits := range map[int64]bool{0: false, 9: true} {
				r := kafkaconn.Fetch(topic, 0, offset)
				r.MinBytes, r.Topics[0].Partitions[0].PartitionMaxBytes = 1000, 1000
				r.MaxWaitMillis = 2000
				begin := time.Now()
				k.Ask(r)
				middle := time.Now()
				b.Line().Ask(fmt.Sprintf("FETCH %s/0@%d min=1000 max=1000 wait=2s", topic, offset))
				for _, took := range []time.Duration{middle.Sub(begin), time.Since(middle)} {
					if (took > time.Second) != waits {
						t.Errorf("a fetch of %s@%d takes %s of fake time", topic, offset, took)
					}
				}
			}
		}
	})
}

func TestKafkaProducerContinuesDuringMetadataOutage(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Kafka: true})
		c.CreateTopic("t", "partitions=1 replicas=3")
		k := kafkaAt(t, c, c.Broker(c.WaitInSync("t")[0].Leader))
		c.Stores[0].Kill()
		<-time.After(time.Minute)
		begin := time.Now()
		if code := kafkaconn.Code(k.Ask(kafkaconn.Metadata("missing", true))); code != kerr.LeaderNotAvailable.Code {
			t.Errorf("a missing topic: %v", kerr.ErrorForCode(code))
		}
		k.Ask(&kmsg.FindCoordinatorRequest{CoordinatorKey: "new"})
		r := kafkaconn.Produce("t", 0, kafkaconn.Batch("x"))
		r.Acks = 1
		wantProduced(t, k, r, nil)
		if took := time.Since(begin); took > time.Second {
			t.Errorf("the record has waited for %s of fake time", took)
		}
		scenario.Ask(t, c.Brokers[0], "SEND other x", "-ERR METADATA_UNAVAILABLE")
		scenario.Ask(t, c.Brokers[0], "SEND other x", "-ERR METADATA_UNAVAILABLE 'nothing can be created")
		c.Stores[0].Restart()
		harness.Eventually(t, "the topic is created", func() bool { return kafkaconn.Code(k.Ask(kafkaconn.Metadata("missing", true))) == 0 })
	})
}

func TestClusterHasKafkasOperationsAndNoOffsetsTopic(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		_, k := startAlone(t)
		r := kmsg.NewPtrDescribeClusterRequest()
		r.IncludeClusterAuthorizedOperations = true
		const want = 0b1_1111_1010_0000 // CREATE, and ALTER to IDEMPOTENT_WRITE
		if got := k.Ask(r).(*kmsg.DescribeClusterResponse).ClusterAuthorizedOperations; got != want {
			t.Errorf("the operations are %b, want %b", got, want)
		}
		if code := kafkaconn.Code(k.Ask(kafkaconn.Metadata("__consumer_offsets", true))); code != kerr.InvalidTopicException.Code {
			t.Errorf("__consumer_offsets: %v", kerr.ErrorForCode(code))
		}
	})
}
