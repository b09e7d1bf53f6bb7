package kafkawire

import (
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// fillTopic writes n records to each partition of a topic.
func fillTopic(t *testing.T, address, topic string, partitions, n int) {
	t.Helper()
	c := newClient(t, address, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	var all []*kgo.Record
	for i := range partitions * n {
		all = append(all, &kgo.Record{Topic: topic, Partition: int32(i % partitions), Value: fmt.Append(nil, i)})
	}
	must(t, c.ProduceSync(patient(t), all...).FirstErr())
}

// newMember returns a consumer of the topic orders that commits only when asked to.
func newMember(t *testing.T, address, group string, options ...kgo.Opt) *kgo.Client {
	t.Helper()
	return newClient(t, address, append([]kgo.Opt{
		kgo.ConsumerGroup(group), kgo.ConsumeTopics("orders"), kgo.DisableAutoCommit(), kgo.HeartbeatInterval(100 * time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return 50 * time.Millisecond }),
	}, options...)...)
}

func TestGroupContinuesAtItsCommit(t *testing.T) {
	s := start(t)
	do(t, s, "TOPIC CREATE orders partitions=2")
	for round := range int64(2) {
		fillTopic(t, s.Kafka, "orders", 2, 3)
		c := newMember(t, s.Kafka, "billing")
		if got := poll(t, c, 6); len(got) != 6 || got[0].Offset != 3*round {
			t.Fatalf("%d records from offset %d in round %d", len(got), got[0].Offset, round)
		}
		must(t, c.CommitUncommittedOffsets(patient(t)))
		c.Close()
	}
}
