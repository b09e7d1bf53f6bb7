package bench

import (
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/plugins/metadata/etcd/etcdtest"
	"github.com/trunkline-mq/trunkline/plugins/metadata/zookeeper/zookeepertest"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
)

// BenchmarkCreateTopics creates 100 compacted topics with one of Kafka's requests, and deletes them with another. Each
// topic has one partition with a replica on each of three brokers. The goal for the creation is 3 s.
func BenchmarkCreateTopics(b *testing.B) {
	describe()
	b.Run("zookeeper", func(b *testing.B) { measureCreateTopics(b, "--zookeeper", zookeepertest.Start(b).Address) })
	b.Run("etcd", func(b *testing.B) { measureCreateTopics(b, "--etcd", etcdtest.Start(b).Address) })
}

func measureCreateTopics(b *testing.B, flag, store string) {
	var last *harness.Server
	for range copies {
		last = harness.StartIn(b, []string{"TRUNKLINE_CLUSTER_SIZE=3"}, flag, store, "--listen", harness.FreeAddress(b), "--kafka", harness.FreeAddress(b))
	}
	admin := kafkaconn.Dial(b, last.Kafka)
	seconds := func(r kmsg.Request) float64 {
		began := time.Now()
		if code := kafkaconn.Code(admin.Ask(r)); code != 0 {
			b.Fatalf("%s has the error code %d", kmsg.NameForKey(r.Key()), code)
		}
		return time.Since(began).Seconds()
	}
	seconds(kafkaconn.CreateTopic("first", 1, copies)) // it waits for the cluster
	var names []string
	for i := range 100 {
		names = append(names, fmt.Sprint("state-", i))
	}
	var creating, deleting float64
	for b.Loop() {
		creating += seconds(kafkaconn.CreateTopics(names, 1, "cleanup.policy=compact"))
		deleting += seconds(kafkaconn.DeleteTopics(names...))
	}
	b.ReportMetric(creating/float64(b.N), "s/create")
	b.ReportMetric(deleting/float64(b.N), "s/delete")
	b.ReportMetric(0, "ns/op")
}
