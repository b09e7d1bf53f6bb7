package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

const kafkaGroup = "kafka-readers"

// kafkaLoad has clients of Kafka's protocol on the topic of the workload.
type kafkaLoad struct {
	*workload
	brokers []*testcluster.Broker // those at the start
	// uncertain has the positions of commits that have failed or were slow. A copy of one may arrive after a later commit,
	// and Kafka's protocol lets it take effect.
	uncertain sync.Map
}

// startKafka starts two idempotent producers, two consumers, a group of two, and a watcher of its positions.
func (w *workload) startKafka(c *testcluster.Cluster, start func(reader bool, run func(context.Context))) {
	k := &kafkaLoad{workload: w, brokers: slices.Clone(c.Brokers)}
	start(false, func(ctx context.Context) { k.produce(ctx, "franz-1", kgo.NoCompression()) })
	start(false, func(ctx context.Context) { k.produce(ctx, "franz-2", kgo.Lz4Compression()) })
	start(true, func(ctx context.Context) { k.consume(ctx, poll{consumer: "franz-consumer"}) })
	if c.Options.Racks {
		start(true, func(ctx context.Context) { k.consumeInRack(ctx, k.brokers[0]) })
	}
	for _, rack := range []string{"", k.brokers[1].Rack()} {
		start(true, func(ctx context.Context) {
			k.consume(ctx, poll{consumer: "franz-group", inGroup: true}, kgo.ConsumerGroup(kafkaGroup), kgo.DisableAutoCommit(), kgo.BlockRebalanceOnPoll(),
				kgo.SessionTimeout(6*time.Second), kgo.RebalanceTimeout(10*time.Second), kgo.HeartbeatInterval(time.Second), kgo.Rack(rack))
		})
	}
	start(true, k.watchPositions)
}

func connectKafka(brokers []*testcluster.Broker, options ...kgo.Opt) *kgo.Client {
	var seeds []string
	for _, b := range brokers {
		seeds = append(seeds, b.Kafka)
	}
	c, err := kgo.NewClient(append(options, kgo.SeedBrokers(seeds...), kgo.MetadataMinAge(250*time.Millisecond),
		kgo.RequestTimeoutOverhead(3*time.Second), kgo.DialTimeout(2*time.Second),
		kgo.RecheckPreferredReplicaInterval(5*time.Second), // until then, a consumer waits for a follower that is down
		kgo.AlwaysRetryEOF(), // the proxy of a dead broker accepts connections, and closes them
		kgo.RetryBackoffFn(func(int) time.Duration { return 200 * time.Millisecond }))...)
	if err != nil {
		panic(err) // the options are constant
	}
	return c
}

func (k *kafkaLoad) produce(ctx context.Context, name string, compression kgo.CompressionCodec) {
	c := connectKafka(k.brokers, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0), kgo.ProducerBatchCompression(compression),
		kgo.ProduceRequestTimeout(3*time.Second), kgo.StopProducerOnDataLossDetected(), kgo.UnknownTopicRetries(-1))
	defer c.Close()
	for pause(ctx, 50*time.Millisecond) {
		for range 1 + rand.IntN(3) {
			s := k.history.beginSend(name, rand.IntN(partitions))
			r := &kgo.Record{Topic: topic, Partition: int32(s.partition), Value: []byte(s.value)}
			c.Produce(context.Background(), r, func(r *kgo.Record, err error) {
				answer := testcluster.Answer{Outcome: testcluster.Acked, Offset: r.Offset, Line: fmt.Sprint("@", r.Offset)}
				if err != nil {
					answer = testcluster.Answer{Outcome: testcluster.Unknown, Line: err.Error()}
					k.t.Errorf("%s %s gave up %q: %v", clock(time.Now()), name, s.value, err)
				}
				k.history.endSend(s, answer)
			})
		}
	}
	closing, cancel := context.WithTimeout(k.t.Context(), harness.Patience)
	defer cancel()
	if err := c.Flush(closing); err != nil {
		k.t.Errorf("flush %s: %v", name, err)
	}
}

func (k *kafkaLoad) consume(ctx context.Context, as poll, options ...kgo.Opt) {
	c := connectKafka(k.brokers,
		append(options, kgo.ConsumeTopics(topic), kgo.ConsumeResetOffset(kgo.NoResetOffset().AtStart()), kgo.FetchMaxWait(500*time.Millisecond))...)
	defer c.CloseAllowingRebalance()
	for as.partition = range partitions {
		k.history.addPoll(as)
	}
	for pause(ctx, 100*time.Millisecond) {
		fetches := c.PollFetches(ctx)
		fetches.EachError(func(_ string, partition int32, err error) {
			if _, lost := errors.AsType[*kgo.ErrDataLoss](err); lost || errors.Is(err, kerr.OffsetOutOfRange) || errors.Is(err, kerr.CorruptMessage) {
				k.t.Errorf("%s %s in partition %d: %v", clock(time.Now()), as.consumer, partition, err)
			}
		})
		var last []*kgo.Record
		fetches.EachPartition(func(p kgo.FetchTopicPartition) {
			as.partition, as.records = int(p.Partition), nil
			for _, r := range p.Records {
				as.records = append(as.records, testcluster.Record{Offset: r.Offset, Value: string(r.Value)})
			}
			if n := len(p.Records); n > 0 {
				k.history.addPoll(as)
				last = append(last, p.Records[n-1])
			}
		})
		if as.inGroup {
			k.commit(ctx, c, last)
			c.AllowRebalance()
		}
	}
}

// origins counts the records that a consumer has fetched, by the rack of their broker.
type origins struct {
	near    *testcluster.Broker
	inRack  [partitions]atomic.Int64
	outside atomic.Int64
}

// OnFetchBatchRead implements kgo.HookFetchBatchRead.
func (o *origins) OnFetchBatchRead(from kgo.BrokerMetadata, _ string, partition int32, batch kgo.FetchBatchMetrics) {
	if int(from.NodeID) == o.near.ID {
		o.inRack[partition].Add(int64(batch.NumRecords))
	} else {
		o.outside.Add(int64(batch.NumRecords))
	}
}

// consumeInRack must get records of every partition from the broker in its rack, which at first leads only one of them.
func (k *kafkaLoad) consumeInRack(ctx context.Context, near *testcluster.Broker) {
	fetched := &origins{near: near}
	k.consume(ctx, poll{consumer: "franz-in-rack"}, kgo.Rack(near.Rack()), kgo.WithHooks(fetched))
	var inRack []int64
	for p := range partitions {
		inRack = append(inRack, fetched.inRack[p].Load())
	}
	k.t.Logf("franz-in-rack has fetched %v records from broker %d, and %d from other racks", inRack, near.ID, fetched.outside.Load())
	if slices.Contains(inRack, 0) {
		k.t.Error("franz-in-rack has not read every partition in its rack")
	}
}

func (k *kafkaLoad) commit(ctx context.Context, c *kgo.Client, last []*kgo.Record) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	begin := time.Now()
	err := c.CommitRecords(ctx, last...)
	for _, r := range last {
		if err != nil || time.Since(begin) > 200*time.Millisecond {
			k.uncertain.Store(address{int(r.Partition), r.Offset + 1}, true)
		}
		if err == nil {
			k.history.addReading(&k.history.kafkaCommits, begin, reading{by: "a commit of franz-go", partition: int(r.Partition), offset: r.Offset + 1})
		}
	}
}

func (k *kafkaLoad) watchPositions(ctx context.Context) {
	c := connectKafka(k.brokers)
	defer c.Close()
	for pause(ctx, 300*time.Millisecond) {
		begin, r := time.Now(), &kmsg.OffsetFetchRequest{
			Group: kafkaGroup, Topics: []kmsg.OffsetFetchRequestTopic{{Topic: topic, Partitions: []int32{0, 1, 2}}},
		}
		res, err := r.RequestWith(ctx, c)
		if err != nil || kafkaconn.Code(res) != 0 {
			continue
		}
		for _, p := range res.Topics[0].Partitions {
			if _, late := k.uncertain.Load(address{int(p.Partition), p.Offset}); !late {
				k.history.addReading(&k.history.kafkaPositions, begin, reading{by: "OffsetFetch", partition: int(p.Partition), offset: max(p.Offset, 0)})
			}
		}
	}
}
