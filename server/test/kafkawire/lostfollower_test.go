package kafkawire

import (
	"slices"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// lastSource has the id of the broker from which a client has got its last batch.
type lastSource struct{ atomic.Int32 }

func (s *lastSource) OnFetchBatchRead(from kgo.BrokerMetadata, _ string, _ int32, _ kgo.FetchBatchMetrics) {
	s.Store(from.NodeID)
}

// The cut changes neither the leader nor its epoch, so new metadata does not make the client leave the follower.
func TestConsumerReturnsToTheLeaderWhenItsFollowerIsCutOff(t *testing.T) {
	t.Parallel()
	c := sim.Start(t, testcluster.Options{Brokers: 4, Kafka: true, Racks: true, Env: []string{testcluster.NoSilenceTimeout}})
	clusters.Store(t, c)
	defer clusters.Delete(t)
	c.CreateTopic("a", "partitions=1 replicas=3")
	placed := c.WaitInSync("a")[0]
	leader := c.Broker(placed.Leader)
	others := c.Others(leader)
	near := others[slices.IndexFunc(others, func(b *testcluster.Broker) bool { return slices.Contains(placed.Replicas, b.ID) })]
	stranger := others[slices.IndexFunc(others, func(b *testcluster.Broker) bool { return !slices.Contains(placed.Replicas, b.ID) })]
	source := &lastSource{}
	client := newClient(t, leader.Kafka, kgo.DefaultProduceTopic("a"), kgo.ConsumeTopics("a"), kgo.Rack(near.Rack()), kgo.WithHooks(source))
	awaitReadAt := func(b *testcluster.Broker) {
		for ctx := patient(t); int(source.Load()) != b.ID; {
			must(t, client.ProduceSync(ctx, kgo.StringRecord("x")).FirstErr())
			poll(t, client, 1)
		}
	}
	awaitReadAt(near)
	c.Cut(leader.ID, near.ID)
	c.DropCut()
	awaitReadAt(leader)

	for _, row := range []struct {
		name, rack       string
		epoch, preferred int32
	}{
		{"a client with a rack", near.Rack(), -1, int32(leader.ID)},
		{"a client without a rack", "", -1, -1},
		{"a client that knows a later leader", near.Rack(), 99, -1},
	} {
		r := kafkaconn.Fetch("a", 0, 0)
		r.Rack = row.rack
		r.Topics[0].Partitions[0].CurrentLeaderEpoch = row.epoch
		response := ask(t, stranger.Kafka, r)
		expectCode(t, row.name, response, kerr.NotLeaderForPartition)
		if got := response.(*kmsg.FetchResponse).Topics[0].Partitions[0].PreferredReadReplica; got != row.preferred {
			t.Errorf("%s is sent to broker %d, want %d", row.name, got, row.preferred)
		}
	}
}
