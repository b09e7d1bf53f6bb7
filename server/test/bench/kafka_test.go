package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkad"
)

// kafkaServers are the logServers of Kafka, with franz-go as their client. Idempotence and acks=all are its defaults.
type kafkaServers struct {
	processes
	franz
	brokers   []*kafkad.Broker
	client    *kgo.Client
	cold      bool // the warm-up ended before the JVM's compiler had finished
	syncs     bool // new topics sync each batch
	hasShared bool // the brokers have warmed up with share consumers

	warmUpLimit time.Duration // 0: see warmUpMax
}

func startKafka(tb testing.TB, n int) *kafkaServers { return startKafkaOn(tb, tempDirs(tb, n)) }

// startKafkaOn starts a broker on each data directory.
func startKafkaOn(tb testing.TB, dirs []string) *kafkaServers {
	n := len(dirs)
	k, java := &kafkaServers{}, kafkad.Find(tb).Tuned()
	k.processes = started(func() { // the numbers of threads are Kafka's defaults, which kafkad lowers
		k.brokers = kafkad.StartCluster(tb, java, dirs, "num.network.threads=3", "num.io.threads=8",
			"log.segment.delete.delay.ms=100", "log.initial.task.delay.ms=100", "min.insync.replicas="+strconv.Itoa(n/2+1),
			"transaction.state.log.replication.factor="+strconv.Itoa(n), "transaction.state.log.min.isr="+strconv.Itoa(n/2+1),
			"share.coordinator.state.topic.replication.factor="+strconv.Itoa(n), "share.coordinator.state.topic.min.isr="+strconv.Itoa(n/2+1),
			"group.initial.rebalance.delay.ms=0",
			"group.share.min.heartbeat.interval.ms=1000", "group.share.heartbeat.interval.ms=1000") // share consumers get their partitions sooner
	})
	k.franz = franz(k.brokers[0].Address)
	var err error
	k.client, err = kgo.NewClient(kgo.SeedBrokers(k.brokers[0].Address))
	must(tb, err)
	tb.Cleanup(k.client.Close)
	k.await(tb, func(m *kmsg.MetadataResponse) bool { return len(m.Brokers) == n })
	return k
}

// warmUp runs Java's producer and a load with many small requests in turn. A turn of both takes length.
func (k *kafkaServers) warmUp(tb testing.TB, d *driver, length time.Duration) {
	small := contender{processes: k.processes, turn: producing{recordBytes, 12, 50}.prepare(tb, k, length/2)}
	k.warmUpWith(tb, length, func() float64 {
		warmUpDriver(tb, k, d, length/2)
		return small.measure(tb, 0, 0).rate
	})
}

// warmUpWith repeats a load that takes length, until the JVM's compiler takes less than a sixth of Kafka's processor time.
func (k *kafkaServers) warmUpWith(tb testing.TB, length time.Duration, load func() (rate float64)) {
	end := time.Now().Add(cmp.Or(k.warmUpLimit, warmUpMax(len(k.brokers), length)))
	k.cold = true
	for k.cold && time.Now().Before(end) {
		compilerBefore := k.compilerSeconds()
		before, _ := k.usage(tb)
		rate := load()
		after, _ := k.usage(tb)
		share := (k.compilerSeconds() - compilerBefore) / (after - before)
		k.cold = share > 1.0/6
		fmt.Printf("Kafka warms up: %.0f/s; its compiler takes %.0f %% of its processor time\n", rate, 100*share)
	}
}

// warmUpMax returns the time after which warmUp gives up. Short rounds do not shorten it for published figures.
func warmUpMax(brokers int, length time.Duration) time.Duration {
	if *pagePath != "" {
		return time.Duration(2+2*brokers) * time.Minute
	}
	return time.Duration(5+5*brokers) * length
}

// withSyncs returns the same brokers, whose new topics call fsync for each batch on every replica.
func (k *kafkaServers) withSyncs() *kafkaServers {
	changed := *k
	changed.syncs = true
	return &changed
}

func (k *kafkaServers) kafkaAddress() string { return k.brokers[0].Address }

func (k *kafkaServers) partitionDirs(topic string) (patterns []string) {
	for _, b := range k.brokers {
		patterns = append(patterns, b.Data+"/"+topic+"-*")
	}
	return patterns
}

// compilerSeconds returns the processor time of the JVM's compiler threads.
func (k *kafkaServers) compilerSeconds() (sum float64) {
	for _, b := range k.brokers {
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*", b.PID())) // the pattern is valid
		for _, dir := range threads {
			if p, ok := readProgram(dir); ok && strings.Contains(p.name, "Compiler") {
				var nanoseconds float64
				text, _ := os.ReadFile(dir + "/schedstat") // the thread may have exited
				_, _ = fmt.Sscan(string(text), &nanoseconds)
				sum += nanoseconds / 1e9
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
	if k.syncs {
		request.Topics[0].Configs = []kmsg.CreateTopicsRequestTopicConfig{{Name: "flush.messages", Value: new("1")}}
	}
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
	ctx, cancel := context.WithTimeout(context.Background(), runPatience) // that of tb ends before its cleanups
	defer cancel()
	answer, err := request.RequestWith(ctx, k.client)
	must(tb, err)
	must(tb, kerr.ErrorForCode(answer.Topics[0].ErrorCode))
	for _, pattern := range k.partitionDirs(topic) {
		awaitRemoval(tb, pattern)
	}
}

// clear deletes all groups and all topics of clients from a single broker, so that the next load starts without them.
func (k *kafkaServers) clear(tb testing.TB) {
	c := kafkaconn.Dial(tb, k.kafkaAddress())
	harness.Eventually(tb, "Kafka has no groups", func() bool { // a group stays until the sessions of its members expire
		remove := &kmsg.DeleteGroupsRequest{Version: 2}
		for _, g := range c.Ask(&kmsg.ListGroupsRequest{Version: 5}).(*kmsg.ListGroupsResponse).Groups {
			remove.Groups = append(remove.Groups, g.Group)
		}
		return remove.Groups == nil || kafkaconn.Code(c.Ask(remove)) == 0
	})
	for _, t := range c.Ask(&kmsg.MetadataRequest{Version: 12}).(*kmsg.MetadataResponse).Topics {
		if !t.IsInternal {
			c.Ask(kafkaconn.DeleteTopics(*t.Topic)) // the deletion may be under way already
		}
	}
	awaitRemoval(tb, k.brokers[0].Data+"/[^_]*-[0-9]*")
}

// franz is the address of a broker, and has the loads of franz-go for it.
type franz string

// viaKafka are Trunkline's servers with franz-go as their client.
type viaKafka struct{ *trunklineServers }

func (s viaKafka) connect(ctx context.Context, tb testing.TB, topic string, done func(error)) sender {
	return franz(s.kafkaAddress()).connect(ctx, tb, topic, done)
}

func (s viaKafka) consume(ctx context.Context, topic string, each func(value []byte) bool) error {
	return franz(s.kafkaAddress()).consume(ctx, topic, each)
}

// connect gives franz-go room for twice as many bytes as Trunkline's client has.
func (k franz) connect(ctx context.Context, tb testing.TB, topic string, done func(error)) sender {
	options := []kgo.Opt{kgo.SeedBrokers(string(k)), kgo.ProducerLinger(0), kgo.ProducerBatchMaxBytes(largeBatch),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.MaxBufferedRecords(1 << 20), kgo.MaxBufferedBytes(64 << 20),
		kgo.MetadataMinAge(100 * time.Millisecond)} // the first records of a topic may be refused
	c, err := kgo.NewClient(options...)
	must(tb, err)
	acknowledged := func(_ *kgo.Record, err error) { done(err) }
	return sender{
		send: func(value []byte) {
			c.Produce(ctx, &kgo.Record{Topic: topic, Value: value}, acknowledged)
		},
		flush: func() { must(tb, c.Flush(ctx)) },
		close: c.Close,
	}
}

func (k franz) consume(ctx context.Context, topic string, each func(value []byte) bool) error {
	return k.consumeWith(ctx, topic, each)
}

func (k franz) consumeWith(ctx context.Context, topic string, each func(value []byte) bool, options ...kgo.Opt) error {
	options = append(options, kgo.SeedBrokers(string(k)), kgo.ConsumeTopics(topic), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.FetchMaxPartitionBytes(8<<20))
	c, err := kgo.NewClient(options...)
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
