package bench

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/plugins/metadata/zookeeper/zookeepertest"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkad"
)

// leaderCounts counts, for each broker, the partitions that it leads with all replicas in sync.
type leaderCounts map[int32]int

func (c leaderCounts) isEven() bool {
	const each = copiesPartitions / copies
	return maps.Equal(c, leaderCounts{1: each, 2: each, 3: each})
}

// produceToCluster starts three brokers, runs a round, and removes them. The processor time includes the plugins, but not
// ZooKeeper, which only answers heartbeats.
func produceToCluster(tb testing.TB, l copiesLoad) copiesResult {
	ctx, zk := tb.Context(), zookeepertest.Start(tb)
	defer zk.Kill()
	var brokers []*harness.Server
	defer func() {
		for _, s := range brokers {
			s.Kill()
			_ = os.RemoveAll(s.Data) // the end of the test reports what remains
		}
	}()
	for range copies {
		brokers = append(brokers, harness.Start(tb, "--zookeeper", zk.Address))
	}
	var batches, retries atomic.Int64
	c, err := trunkline.Dial(ctx, brokers[0].Client, trunkline.WithHooks(trunkline.Hooks{
		Produced: func(trunkline.Produced) { batches.Add(1) }, Retried: func(trunkline.Retried) { retries.Add(1) },
	}))
	if err != nil {
		tb.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	isHealthy := createReplicated(tb, c, brokers)
	p, err := c.NewProducer(trunkline.WithBatchBytes(*batchLimit), trunkline.WithBufferBytes(copiesBufferBytes), trunkline.WithLinger(copiesLinger))
	if err != nil {
		tb.Fatal(err)
	}
	var pids []int
	for _, s := range brokers {
		pids = append(pids, s.PID(), s.Plugins()["storage"], s.Plugins()["metadata"])
	}
	r := l.measure(tb, pids, func() (copiesResult, error) {
		return l.produce(ctx, func(partition, n int, done func(error)) {
			to, m := "t/"+strconv.Itoa(partition), &trunkline.Message{Value: l.value}
			answered := func(a trunkline.Ack, err error) {
				if err == nil && a.Durability != "disk" {
					err = fmt.Errorf("acknowledged as %q", a.Durability)
				}
				done(err)
			}
			for range n {
				if err := p.Produce(ctx, to, m, answered); err != nil {
					done(err)
				}
			}
		})
	})
	if healthy := isHealthy(); !healthy || retries.Load() > 0 {
		fmt.Printf("trunkline was disturbed: %d retries; leaders even and all replicas in sync: %t\n", retries.Load(), healthy)
	}
	r.batches = batches.Load()
	return r
}

// createReplicated creates the topic t, and waits until the returned function reports that it is healthy.
func createReplicated(tb testing.TB, c *trunkline.Client, brokers []*harness.Server) (isHealthy func() bool) {
	for _, s := range brokers {
		line := s.Dial()
		harness.Eventually(tb, "the brokers are connected and offer idempotence", func() bool {
			line.Ask("CLUSTER INFO")
			return strings.Count(line.Read(), `"state":"running"`) == copies && strings.HasPrefix(line.Ask("PRODUCERID"), "+OK")
		})
	}
	settings := map[string]string{"replicas": strconv.Itoa(copies), "min.insync": "2", "sync": "batch"}
	if err := c.CreateTopic(tb.Context(), "t", trunkline.TopicConfig{Partitions: copiesPartitions, Settings: settings}); err != nil {
		tb.Fatal(err)
	}
	isHealthy = func() bool {
		m, err := c.Metadata(tb.Context(), "t")
		if err != nil {
			tb.Fatal(err)
		}
		leaders := leaderCounts{}
		for _, p := range m.Topics[0].Partitions {
			if len(p.ISR) == copies {
				leaders[p.Leader]++
			}
		}
		return leaders.isEven()
	}
	harness.Eventually(tb, "the leaders are spread and all replicas in sync", isHealthy)
	return isHealthy
}

// kafkaCluster is three brokers of Kafka. Between their rounds they are stopped by SIGSTOP. A restart would discard the
// code that the JVM has compiled during the warm-up.
type kafkaCluster struct {
	brokers []*kafkad.Broker
	topics  int
	batches atomic.Int64 // of the current round
}

func startKafkaCluster(tb testing.TB) *kafkaCluster {
	// The numbers of threads are Kafka's defaults. The session outlasts the stops.
	k := &kafkaCluster{brokers: kafkad.StartCluster(tb, kafkad.Find(tb).Tuned(), copies,
		"num.network.threads=3", "num.io.threads=8", "log.segment.delete.delay.ms=1000", "log.initial.task.delay.ms=1000", "broker.session.timeout.ms=3600000")}
	k.connect(tb).Close()
	k.signal(tb, syscall.SIGSTOP)
	return k
}

func (k *kafkaCluster) signal(tb testing.TB, s syscall.Signal) (pids []int) {
	for _, b := range k.brokers {
		if err := syscall.Kill(b.PID(), s); err != nil {
			tb.Fatalf("%v\n%s", err, b.Output())
		}
		pids = append(pids, b.PID())
	}
	return pids
}

// OnProduceBatchWritten is a hook of franz-go.
func (k *kafkaCluster) OnProduceBatchWritten(kgo.BrokerMetadata, string, int32, kgo.ProduceBatchMetrics) {
	k.batches.Add(1)
}

// connect returns a client when all brokers run. Idempotence and acks=all are the client's defaults.
func (k *kafkaCluster) connect(tb testing.TB) *kgo.Client {
	c, err := kgo.NewClient(kgo.SeedBrokers(k.brokers[0].Address), kgo.WithHooks(k), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerBatchMaxBytes(int32(*batchLimit)), kgo.ProducerLinger(copiesLinger),
		kgo.MaxBufferedBytes(copiesBufferBytes), kgo.MaxBufferedRecords(copiesBufferBytes))
	if err != nil {
		tb.Fatal(err)
	}
	for n, b := range k.brokers {
		b.Await(tb, func(ctx context.Context) error {
			m, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, c)
			if err == nil && len(m.Brokers) <= n {
				err = fmt.Errorf("%d brokers are registered", len(m.Brokers))
			}
			return err
		})
	}
	return c
}

// withSettings returns a function that runs a round on a new topic with these additional settings.
func (k *kafkaCluster) withSettings(settings map[string]string) func(testing.TB, copiesLoad) copiesResult {
	return func(tb testing.TB, l copiesLoad) copiesResult {
		ctx, pids := tb.Context(), k.signal(tb, syscall.SIGCONT)
		defer k.signal(tb, syscall.SIGSTOP)
		c := k.connect(tb)
		defer c.Close()
		topic := k.create(tb, c, settings)
		for partition := range int32(copiesPartitions) { // the first answers can take seconds
			if err := c.ProduceSync(ctx, &kgo.Record{Topic: topic, Partition: partition}).FirstErr(); err != nil {
				tb.Fatal(err)
			}
		}
		k.batches.Store(0)
		r := l.measure(tb, pids, func() (copiesResult, error) {
			return l.produce(ctx, func(partition, n int, done func(error)) {
				records, answered := make([]kgo.Record, n), func(_ *kgo.Record, err error) { done(err) }
				for i := range records {
					records[i] = kgo.Record{Topic: topic, Partition: int32(partition), Value: l.value}
					c.Produce(ctx, &records[i], answered)
				}
			})
		})
		if !isKafkaHealthy(ctx, c) {
			fmt.Println("kafka was disturbed: leaders have moved, or replicas are out of sync")
		}
		r.batches = k.batches.Load()
		k.remove(tb, c, topic)
		return r
	}
}

// isKafkaHealthy reports whether the only topic has even leaders and all replicas in sync.
func isKafkaHealthy(ctx context.Context, c *kgo.Client) bool {
	m, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, c)
	if err != nil || len(m.Topics) != 1 {
		return false
	}
	leaders := leaderCounts{}
	for _, p := range m.Topics[0].Partitions {
		if len(p.ISR) == copies {
			leaders[p.Leader]++
		}
	}
	return leaders.isEven()
}

func (k *kafkaCluster) create(tb testing.TB, c *kgo.Client, settings map[string]string) string {
	k.topics++
	topic := kmsg.CreateTopicsRequestTopic{Topic: fmt.Sprint("t", k.topics), NumPartitions: copiesPartitions, ReplicationFactor: copies}
	all := map[string]string{"min.insync.replicas": "2"}
	maps.Copy(all, settings)
	for name, value := range all {
		topic.Configs = append(topic.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: name, Value: &value})
	}
	k.brokers[0].Await(tb, func(ctx context.Context) error { // after a stop, the controllers elect a leader first
		request := kmsg.NewPtrCreateTopicsRequest()
		request.Topics = append(request.Topics, topic)
		answer, err := request.RequestWith(ctx, c)
		if err == nil && answer.Topics[0].ErrorCode != kerr.TopicAlreadyExists.Code {
			err = kerr.ErrorForCode(answer.Topics[0].ErrorCode)
		}
		if err == nil && !isKafkaHealthy(ctx, c) {
			err = errors.New("the leaders are not spread, or replicas are out of sync")
		}
		return err
	})
	return topic.Topic
}

// remove deletes a topic and waits until its files are gone.
func (k *kafkaCluster) remove(tb testing.TB, c *kgo.Client, topic string) {
	syscall.Sync() // so that the controllers' syncs do not time out behind the records
	request := kmsg.NewPtrDeleteTopicsRequest()
	request.TimeoutMillis = int32(kafkad.BrokerPatience.Milliseconds())
	request.TopicNames, request.Topics = []string{topic}, []kmsg.DeleteTopicsRequestTopic{{Topic: &topic}}
	answer, err := request.RequestWith(tb.Context(), c)
	if err == nil {
		err = kerr.ErrorForCode(answer.Topics[0].ErrorCode)
	}
	if err != nil {
		tb.Fatal(err)
	}
	for _, b := range k.brokers {
		harness.Eventually(tb, "the files of "+topic+" are gone", func() bool {
			left, _ := filepath.Glob(filepath.Join(b.Data, topic+"-*")) // the pattern is valid
			return len(left) == 0
		})
	}
}
