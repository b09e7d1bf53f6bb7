package kafkawire

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestClientsFollowLeaders(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	c.CreateTopic("a", "partitions=1 replicas=3 min.insync=2")
	client, n := newClient(t, c.Brokers[0].Kafka, kgo.DefaultProduceTopic("a"), kgo.ConsumeTopics("a"), kgo.AlwaysRetryEOF()), int64(0)
	roundTrip := func(when string) {
		t.Helper()
		must(t, client.ProduceSync(patient(t), kgo.StringRecord(when)).FirstErr())
		if got := poll(t, client, 1); len(got) != 1 || got[0].Offset != n || string(got[0].Value) != when {
			t.Fatalf("%s: got %+v", when, got[0])
		}
		n++
	}
	roundTrip("at first")
	leader := c.Broker(c.WaitInSync("a")[0].Leader)
	follower := c.Others(leader)[0]
	for _, r := range []kmsg.Request{
		kafkaconn.Produce("a", 0, kafkaconn.Batch("x")), kafkaconn.Fetch("a", 0, 0),
		kafkaconn.ListOffsets("a", 0, -1), kafkaconn.EndOfEpoch("a", 0, 0),
	} {
		expectCode(t, kmsg.NameForKey(r.Key())+" at a follower", ask(t, follower.Kafka, r), kerr.NotLeaderForPartition)
	}
	leader.Kill()
	roundTrip("after a kill")
	leader.Start()
	c.WaitInSync("a")
	testcluster.Kill(c.Brokers...)
	c.StartAll()
	roundTrip("after a restart of all")

	leader = c.Broker(c.WaitInSync("a")[0].Leader)
	testcluster.Kill(c.Others(leader)...)
	lone := connect(t, leader.Kafka)
	harness.Eventually(t, "a lone replica refuses records", func() bool {
		r := kafkaconn.Produce("a", 0, kafkaconn.Batch("x"))
		r.TimeoutMillis = 1000
		code := kafkaconn.Code(lone.Ask(r))
		if code != kerr.NotEnoughReplicas.Code && code != kerr.RequestTimedOut.Code && code != kerr.NotLeaderForPartition.Code {
			t.Fatalf("got %v", kerr.ErrorForCode(code))
		}
		return code == kerr.NotEnoughReplicas.Code
	})
}
