package bench

import (
	"context"
	"slices"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/plugins/host"
	"github.com/trunkline-mq/trunkline/plugins/metadata/etcd/etcdtest"
	"github.com/trunkline-mq/trunkline/plugins/metadata/zookeeper/zookeepertest"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/natsd"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// BenchmarkFailoverSilent freezes a leader with SIGSTOP, so that its sockets stay open. It reports the median time until
// a publish of nats.go at another server is acknowledged (ms-nats). For Trunkline, it then freezes each broker in turn,
// and reports the pauses of BenchmarkFailover.
func BenchmarkFailoverSilent(b *testing.B) {
	describe()
	b.Run("zookeeper", func(b *testing.B) { freezeBrokers(startBrokers(b, "--zookeeper", zookeepertest.Start(b).Address)) })
	b.Run("etcd", func(b *testing.B) { freezeBrokers(startBrokers(b, "--etcd", etcdtest.Start(b).Address)) })
	b.Run("quorum", func(b *testing.B) { freezeBrokers(startVoters(b)) })
	b.Run("jetstream", freezeJetStream)
}

// BenchmarkFailoverLeadingVoter reports the pauses of BenchmarkFailover if the victim also leads the voters. It also
// reports the resident memory of the leading voter's member before the first fault.
func BenchmarkFailoverLeadingVoter(b *testing.B) {
	describe()
	for name, fault := range map[string]func(*harness.Server) func(){"killed": killBroker, "frozen": (*harness.Server).Freeze} {
		b.Run(name, func(b *testing.B) {
			c := startVoters(b)
			c.create(fewPartitions)
			newFailover(c).measure(func(round int) (at int) {
				c.await("the voters have a leader", func() bool {
					at = slices.IndexFunc(c.brokers, func(s *harness.Server) bool { return testcluster.LeadsVoters(s.Plugin("voter", "quorum")) })
					return at >= 0
				})
				if round == 0 {
					b.ReportMetric(float64(host.ResidentBytes(c.brokers[at].Plugin("voter", "quorum")))/(1<<20), "MiB-member")
				}
				return at
			}, fault)
		})
	}
}

func freezeBrokers(c *wideCluster) {
	c.create(fewPartitions)
	s := c.streams()
	stream := s.create(c.b, 1)[0]
	s.freezeLeaders(c.b, stream, func() (int, func()) {
		c.settle()
		leader := slices.Index(c.brokers, c.leaderOf(stream))
		return leader, c.brokers[leader].Freeze()
	})
	newFailover(c).measure(inTurn, (*harness.Server).Freeze)
}

func freezeJetStream(b *testing.B) {
	servers := natsd.StartCluster(b, copies)
	s := natsStreams(servers)
	stream := s.create(b, 1)[0]
	js := s.connect(b, 0)
	s.freezeLeaders(b, stream, func() (leader int, thaw func()) {
		harness.Eventually(b, "all replicas are current", func() bool {
			ctx, cancel := context.WithTimeout(b.Context(), time.Second)
			defer cancel()
			found, err := js.Stream(ctx, stream)
			if err != nil {
				return false
			}
			cluster := found.CachedInfo().Cluster
			leader, err = strconv.Atoi(cluster.Leader)
			return err == nil && !slices.ContainsFunc(cluster.Replicas, func(p *jetstream.PeerInfo) bool { return !p.Current })
		})
		servers[leader].Signal(syscall.SIGSTOP)
		return leader, func() { servers[leader].Signal(syscall.SIGCONT) }
	})
}

const (
	// publishRetry is how long a publisher waits for an acknowledgement before it sends the next message.
	publishRetry = 100 * time.Millisecond
	// thawTime lets a server that was frozen find its new role.
	thawTime = 5 * time.Second
)

// freezeLeaders reports ms-nats. freeze stops the leader of the stream, and returns its index.
func (s streamServers) freezeLeaders(b *testing.B, stream string, freeze func() (leader int, thaw func())) {
	var pauses []float64
	for range *kills {
		leader, thaw := freeze()
		begin := time.Now()
		js := s.connect(b, leader+1)
		harness.Eventually(b, "a publish is acknowledged", func() bool {
			ctx, cancel := context.WithTimeout(b.Context(), publishRetry)
			defer cancel()
			_, err := js.Publish(ctx, stream, make([]byte, recordBytes))
			return err == nil
		})
		pauses = append(pauses, millisecondsSince(begin))
		thaw()
		<-time.After(thawTime)
	}
	b.Logf("ms-nats: %.0f", pauses)
	b.ReportMetric(median(pauses), "ms-nats")
	b.ReportMetric(0, "ns/op")
}
