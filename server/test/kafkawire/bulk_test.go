package kafkawire

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Partitions write large batches directly from the request buffers, which are reused afterwards.
func TestBulkRequestsAreStoredIntact(t *testing.T) {
	t.Parallel()
	s := start(t)
	for topic, settings := range map[string]string{"plain": "", "memory": " storage=memory retention.bytes=16MiB", "stamped": " timestamps=append"} {
		do(t, s, "TOPIC CREATE "+topic+" partitions=16"+settings)
		checkBulk(t, s.Kafka, topic, func() {})
	}
}

func TestBulkRequestsSurviveAFailover(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	c.CreateTopic("a", "partitions=16 replicas=3 min.insync=2")
	c.WaitInSync("a")
	checkBulk(t, c.Brokers[0].Kafka, "a", c.Brokers[1].Kill)
}

// checkBulk produces 48 MB to 16 partitions, and compares what it reads. It calls disturb when half is acknowledged.
// Its requests exceed 1 MiB also at a broker with 4 partitions, and three of their batches fit into one group.
func checkBulk(t *testing.T, address, topic string, disturb func()) {
	t.Helper()
	const partitions, each = 16, 300
	value := func(partition int32, offset int64) []byte {
		return bytes.Repeat(fmt.Appendf(nil, "%d:%07d ", partition, offset), 1000)
	}
	client := newClient(t, address, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchMaxBytes(300<<10),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.AlwaysRetryEOF())
	ctx, outcomes := patient(t), make(chan error, partitions*each)
	for i := range partitions * each {
		r := &kgo.Record{Topic: topic, Partition: int32(i % partitions), Value: value(int32(i%partitions), int64(i/partitions))}
		client.Produce(ctx, r, func(_ *kgo.Record, err error) { outcomes <- err })
	}
	for i := range partitions * each {
		if must(t, <-outcomes); i == partitions*each/2 {
			disturb()
		}
	}
	for _, r := range poll(t, newClient(t, address, kgo.ConsumeTopics(topic)), partitions*each) {
		if !bytes.Equal(r.Value, value(r.Partition, r.Offset)) {
			t.Fatalf("%s/%d@%d is %.30q", topic, r.Partition, r.Offset, r.Value)
		}
	}
}
