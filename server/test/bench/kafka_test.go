package bench

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/harness/kafkad"
)

// kafkaServers are the logServers of Kafka, with franz-go as their client. Idempotence and acks=all are its defaults.
type kafkaServers struct {
	processes
	franz
	brokers []*kafkad.Broker
	client  *kgo.Client
	cold    bool // the warm-up ended before the JVM's compiler had finished
}

func startKafka(tb testing.TB, n int) *kafkaServers {
	k, java := &kafkaServers{}, kafkad.Find(tb).Tuned()
	k.processes = started(func() { // the numbers of threads are Kafka's defaults, which kafkad lowers
		k.brokers = kafkad.StartCluster(tb, java, n, "num.network.threads=3", "num.io.threads=8",
			"log.segment.delete.delay.ms=100", "log.initial.task.delay.ms=100", "min.insync.replicas="+strconv.Itoa(n/2+1))
	})
	k.franz = franz(k.brokers[0].Address)
	var err error
	k.client, err = kgo.NewClient(kgo.SeedBrokers(k.brokers[0].Address))
	must(tb, err)
	tb.Cleanup(k.client.Close)
	k.await(tb, func(m *kmsg.MetadataResponse) bool { return len(m.Brokers) == n })
	return k
}

// warmUp runs two loads with many requests in turn, until the JVM's compiler takes less than a tenth of the machine. It
// gives up after six turns of each load for each broker.
func (k *kafkaServers) warmUp(tb testing.TB, length time.Duration) {
	k.cold = true
	for n := 0; k.cold && n < 6*len(k.brokers); n++ {
		before, begin := k.compilerSeconds(), time.Now()
		contender{k.processes, producing{recordBytes, 12, 50}.prepare(tb, k, length)}.measure(tb, 0, 0)
		last := contender{k.processes, smallBatches(tb, k, length)}.measure(tb, 0, 0)
		share := (k.compilerSeconds() - before) / time.Since(begin).Seconds() / float64(runtime.NumCPU())
		k.cold = share > othersMax
		fmt.Printf("Kafka warms up: %v; its compiler takes %.0f %% of the machine\n", last, 100*share)
	}
}

// compilerSeconds returns the processor time of the JVM's compiler threads.
func (k *kafkaServers) compilerSeconds() (sum float64) {
	for _, b := range k.brokers {
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*", b.PID())) // the pattern is valid
		for _, dir := range threads {
			if p, ok := readProgram(dir); ok && strings.Contains(p.name, "Compiler") {
				sum += float64(p.ticks) / ticksPerSecond
			}
		}
	}
	return sum
}

// await waits until the metadata of every broker meet a condition.
func (k *kafkaServers) await(tb testing.TB, ok func(*kmsg.MetadataResponse) bool) {
	for i, b := range k.brokers {
		b.Await(tb, func(ctx context.Context) error {
			m, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, k.client.Broker(i+1))
			if err == nil && !ok(m) {
				err = errors.New("a broker or replica is missing")
			}
			return err
		})
	}
}

func (k *kafkaServers) create(tb testing.TB, topic string, partitions int) {
	request := kmsg.NewPtrCreateTopicsRequest()
	request.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: topic, NumPartitions: int32(partitions), ReplicationFactor: int16(len(k.brokers))}}
	answer, err := request.RequestWith(tb.Context(), k.client)
	must(tb, err)
	must(tb, kerr.ErrorForCode(answer.Topics[0].ErrorCode))
	k.await(tb, func(m *kmsg.MetadataResponse) bool {
		i := slices.IndexFunc(m.Topics, func(t kmsg.MetadataResponseTopic) bool { return *t.Topic == topic })
		return i >= 0 && !slices.ContainsFunc(m.Topics[i].Partitions, func(p kmsg.MetadataResponseTopicPartition) bool {
			return len(p.ISR) < len(k.brokers) || p.Leader != p.Replicas[0]
		})
	})
}

func (k *kafkaServers) remove(tb testing.TB, topic string) {
	request := kmsg.NewPtrDeleteTopicsRequest()
	request.TimeoutMillis = int32(kafkad.BrokerPatience.Milliseconds())
	request.TopicNames, request.Topics = []string{topic}, []kmsg.DeleteTopicsRequestTopic{{Topic: &topic}}
	answer, err := request.RequestWith(tb.Context(), k.client)
	must(tb, err)
	must(tb, kerr.ErrorForCode(answer.Topics[0].ErrorCode))
	for _, b := range k.brokers {
		awaitRemoval(tb, b.Data+"/"+topic+"-*")
	}
}

// franz is the address of a broker, and has the loads of franz-go for it.
type franz string

// viaKafka are Trunkline's servers with franz-go as their client.
type viaKafka struct{ *trunklineServers }

func (s viaKafka) connect(ctx context.Context, tb testing.TB, o sending) sender {
	return franz(s.brokers[0].Kafka).connect(ctx, tb, o)
}

func (s viaKafka) consume(ctx context.Context, topic string, each func(value []byte) bool) error {
	return franz(s.brokers[0].Kafka).consume(ctx, topic, each)
}

// connect gives franz-go room for twice as many bytes as Trunkline's client has.
func (k franz) connect(ctx context.Context, tb testing.TB, o sending) sender {
	options := []kgo.Opt{kgo.SeedBrokers(string(k)), kgo.ProducerLinger(o.linger), kgo.ProducerBatchMaxBytes(int32(o.batchBytes)),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.MaxBufferedRecords(1 << 20), kgo.MaxBufferedBytes(64 << 20),
		kgo.MetadataMinAge(100 * time.Millisecond)} // the first records of a topic may be refused
	if o.partitions > 0 {
		options = append(options, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	}
	c, err := kgo.NewClient(options...)
	must(tb, err)
	done := func(r *kgo.Record, err error) { o.done(int(r.Partition), err) }
	return sender{
		send: func(partition int, value []byte) {
			c.Produce(ctx, &kgo.Record{Topic: o.topic, Partition: int32(partition), Value: value}, done)
		},
		flush: func() { must(tb, c.Flush(ctx)) },
		close: c.Close,
	}
}

func (k franz) consume(ctx context.Context, topic string, each func(value []byte) bool) error {
	c, err := kgo.NewClient(kgo.SeedBrokers(string(k)), kgo.ConsumeTopics(topic), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.FetchMaxPartitionBytes(8<<20))
	if err != nil {
		return err
	}
	defer c.Close()
	for {
		fetches := c.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}
		for it := fetches.RecordIter(); !it.Done(); {
			if !each(it.Next().Value) {
				return nil
			}
		}
	}
}
