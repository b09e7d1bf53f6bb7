package bench

import (
	"encoding/json"
	"flag"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata/etcd/etcdtest"
	"github.com/trunkline-mq/trunkline/plugins/metadata/zookeeper/zookeepertest"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

var storeKills = flag.Int("store-kills", 3, "brokers that BenchmarkMetadataStores kills in turn on each store")

// BenchmarkMetadataStores runs three brokers on one ZooKeeper and then on one etcd; neither syncs its files. For each it
// reports the time to create the partitions of -many, and the median time from the kill of a broker until both others
// report new leaders for all its partitions. The ratios are etcd's times over ZooKeeper's.
func BenchmarkMetadataStores(b *testing.B) {
	describe()
	measure := func(b *testing.B, flag, store string) (create, failover float64) {
		c := startBrokers(b, flag, store)
		begin := time.Now()
		c.create(*manyPartitions)
		create = time.Since(begin).Seconds()
		var all []float64
		for round := range *storeKills {
			c.settle()
			all = append(all, c.failOver(round%copies).Seconds())
			if round+1 < *storeKills {
				c.brokers[round%copies].Restart()
			}
		}
		b.Logf("failovers: %.2f s", all)
		b.ReportMetric(create, "s-create")
		b.ReportMetric(median(all), "s-failover")
		b.ReportMetric(0, "ns/op")
		return create, median(all)
	}
	var create, failover float64
	b.Run("zookeeper", func(b *testing.B) { create, failover = measure(b, "--zookeeper", zookeepertest.Start(b).Address) })
	b.Run("etcd", func(b *testing.B) {
		if own, ownFailover := measure(b, "--etcd", etcdtest.Start(b).Address); create > 0 {
			b.ReportMetric(own/create, "ratio-create")
			b.ReportMetric(ownFailover/failover, "ratio-failover")
		}
	})
}

// failOver kills a broker, and returns the time until it leads nothing in the view of the others. It asks for one topic
// at a time, so that the questions take little of the machine.
func (c *wideCluster) failOver(victim int) time.Duration {
	var topics []string
	for _, address := range c.partitions {
		topic, _, _ := strings.Cut(address, "/")
		topics = append(topics, topic)
	}
	topics = slices.Compact(topics)
	begin := time.Now()
	_ = syscall.Kill(c.brokers[victim].PID(), syscall.SIGKILL)
	for _, survivor := range slices.Delete(slices.Clone(c.brokers), victim, victim+1) {
		line := survivor.Dial()
		for _, topic := range topics {
			for !c.hasOtherLeaders(line, topic, victim+1) {
				if <-time.After(10 * time.Millisecond); time.Since(begin) > settleMax {
					c.b.Fatalf("%s has no new leaders", topic)
				}
			}
		}
	}
	took := time.Since(begin)
	c.brokers[victim].Kill()
	return took
}

func (c *wideCluster) hasOtherLeaders(line *harness.Line, topic string, broker int) bool {
	type partition struct{ Leader int }
	var m struct {
		Topics []struct{ Partitions []partition }
	}
	if head := line.Ask("METADATA " + topic); !strings.HasPrefix(head, "DATA ") || json.Unmarshal([]byte(line.Read()), &m) != nil || len(m.Topics) != 1 {
		c.b.Fatalf("METADATA %s: %s", topic, head)
	}
	return !slices.ContainsFunc(m.Topics[0].Partitions, func(p partition) bool { return p.Leader == broker || p.Leader < 1 })
}
