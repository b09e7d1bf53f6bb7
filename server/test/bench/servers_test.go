package bench

import (
	"context"
	"flag"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/plugins/metadata/zookeeper/zookeepertest"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// trunklineServers are the logServers of Trunkline: one broker, or a cluster with ZooKeeper.
type trunklineServers struct {
	processes
	brokers  []*harness.Server
	client   *trunkline.Client
	unsynced bool // new topics and streams have sync=never
}

var otherBuild = flag.String("other", "", "folder with another build of trunkline-server, which the benchmarks Peers, CloudDisk and Start also measure")

// build is a version of Trunkline.
type build struct{ name, program string }

const (
	thisName  = "this"
	otherName = "other"
)

var thisBuild = build{name: thisName}

// builds returns this build, and that of the flag -other.
func builds() []build {
	if *otherBuild == "" {
		return []build{thisBuild}
	}
	return []build{thisBuild, {otherName, filepath.Join(*otherBuild, "trunkline-server")}}
}

func startTrunkline(tb testing.TB, n int) *trunklineServers { return thisBuild.start(tb, n) }

// start starts n brokers.
func (b build) start(tb testing.TB, n int) *trunklineServers {
	return b.startOn(tb, tempDirs(tb, n)...)
}

func tempDirs(tb testing.TB, n int) (dirs []string) {
	for range n {
		dirs = append(dirs, tb.TempDir())
	}
	return dirs
}

// startOn starts a broker on each data directory.
func (b build) startOn(tb testing.TB, dirs ...string) *trunklineServers {
	return b.startWith(tb, dirs, func(int, *harness.Server) {})
}

// startWith works like startOn, and calls configure before it starts each broker.
func (b build) startWith(tb testing.TB, dirs []string, configure func(i int, broker *harness.Server)) *trunklineServers {
	s := &trunklineServers{}
	s.processes = started(func() {
		args := []string{"--kafka", "127.0.0.1:0"}
		if len(dirs) > 1 {
			zk := zookeepertest.Start(tb)
			tb.Cleanup(zk.Kill) // if the next cluster reused it, it would not be among that cluster's processes
			args = append(args, "--zookeeper", zk.Address)
		}
		for i, dir := range dirs {
			broker := harness.Prepare(tb, dir, args...)
			broker.Program = b.program
			configure(i, broker)
			broker.Restart()
			tb.Cleanup(broker.Kill)
			tb.Cleanup(func() { wantNoSlowDisk(tb, broker) })
			s.brokers = append(s.brokers, broker)
		}
	})
	if len(dirs) > 1 {
		awaitCluster(tb, s.brokers)
	}
	var err error
	s.client, err = trunkline.Dial(tb.Context(), s.brokers[0].Client)
	must(tb, err)
	tb.Cleanup(func() { _ = s.client.Close() })
	return s
}

// wantNoSlowDisk fails if a broker was taken for slow, although all have equal disks. Its cluster would have waited for
// fewer replicas than the peer.
func wantNoSlowDisk(tb testing.TB, broker *harness.Server) {
	for line := range strings.Lines(broker.Stderr()) {
		if strings.Contains(line, "disk is much slower") {
			tb.Error(line)
		}
	}
}

func awaitCluster(tb testing.TB, brokers []*harness.Server) {
	for _, s := range brokers {
		line := s.Dial()
		harness.Eventually(tb, "the brokers are connected and offer idempotence", func() bool {
			line.Ask("CLUSTER INFO")
			return strings.Count(line.Read(), `"state":"running"`) == len(brokers) && strings.HasPrefix(line.Ask("PRODUCERID"), "+OK")
		})
	}
}

// createInSync creates a topic, and waits until all its replicas are in sync and the preferred ones lead.
func createInSync(tb testing.TB, c *trunkline.Client, topic string, partitions, replicas int) {
	must(tb, c.CreateTopic(tb.Context(), topic, trunkline.TopicConfig{Partitions: partitions, Settings: replicaSettings(replicas)}))
	awaitInSync(tb, c, topic, partitions, replicas)
}

func replicaSettings(replicas int) map[string]string {
	return map[string]string{"replicas": strconv.Itoa(replicas), "min.insync": strconv.Itoa(replicas/2 + 1)}
}

func awaitInSync(tb testing.TB, c *trunkline.Client, topic string, partitions, replicas int) {
	harness.Eventually(tb, "all replicas are in sync", func() bool {
		m, err := c.Metadata(tb.Context(), topic)
		must(tb, err)
		all := m.Topics[0].Partitions
		return len(all) == partitions && (replicas == 1 || !slices.ContainsFunc(all, func(p trunkline.Partition) bool {
			return len(p.ISR) < replicas || p.Leader != p.Replicas[0]
		}))
	})
}

// awaitRemoval waits until no file matches a pattern. Until then, syncs would wait for the deletion.
func awaitRemoval(tb testing.TB, pattern string) {
	harness.Eventually(tb, pattern+" is gone", func() bool {
		left, _ := filepath.Glob(pattern) // the pattern is valid
		return len(left) == 0
	})
}

// withoutSyncs returns the same brokers, whose new topics and streams do not wait for fsync.
func (s *trunklineServers) withoutSyncs() *trunklineServers {
	changed := *s
	changed.unsynced = true
	return &changed
}

// stopSyncing sets sync=never, for which JetStream's API has no option, and waits until every broker reports it.
func (s *trunklineServers) stopSyncing(tb testing.TB, stream string) {
	must(tb, s.client.AlterTopic(tb.Context(), stream, map[string]string{"sync": "never"}))
	for _, b := range s.brokers {
		line := b.Dial()
		harness.Eventually(tb, "the broker has the setting", func() bool {
			return strings.HasPrefix(line.Ask("TOPIC INFO "+stream), "DATA") && strings.Contains(line.Read(), `"sync":"never"`)
		})
		must(tb, line.Conn().Close())
	}
}

func (s *trunklineServers) kafkaAddress() string { return s.brokers[0].Kafka }

func (s *trunklineServers) create(tb testing.TB, topic string, partitions int) {
	settings := replicaSettings(len(s.brokers))
	if s.unsynced {
		settings["sync"] = "never"
	}
	must(tb, s.client.CreateTopic(tb.Context(), topic, trunkline.TopicConfig{Partitions: partitions, Settings: settings}))
	awaitInSync(tb, s.client, topic, partitions, len(s.brokers))
}

func (s *trunklineServers) partitionDirs(topic string) (patterns []string) {
	for _, b := range s.brokers {
		patterns = append(patterns, b.Data+"/logs/"+topic+"-*")
	}
	return patterns
}

func (s *trunklineServers) remove(tb testing.TB, topic string) {
	ctx, cancel := context.WithTimeout(context.Background(), runPatience) // that of tb ends before its cleanups
	defer cancel()
	must(tb, s.client.DeleteTopic(ctx, topic))
	for i, pattern := range s.partitionDirs(topic) {
		awaitRemoval(tb, pattern)
		awaitRemoval(tb, s.brokers[i].Data+"/trash/*")
	}
}

func (s *trunklineServers) connect(ctx context.Context, tb testing.TB, topic string, done func(error)) sender {
	p, err := s.client.NewProducer(trunkline.WithBatchBytes(largeBatch), trunkline.WithLinger(0))
	must(tb, err)
	acknowledged := func(a trunkline.Ack, err error) {
		if err == nil && (a.Durability == "disk") == s.unsynced {
			err = fmt.Errorf("acknowledged as %q", a.Durability)
		}
		done(err)
	}
	var m trunkline.Message
	return sender{
		send: func(value []byte) {
			m.Value = value
			if err := p.Produce(ctx, topic, &m, acknowledged); err != nil {
				tb.Fatal(err)
			}
		},
		flush: func() { must(tb, p.Flush(ctx)) },
		close: func() { must(tb, p.Close(ctx)) },
	}
}

func (s *trunklineServers) consume(ctx context.Context, topic string, each func(value []byte) bool) error {
	c, err := s.client.NewConsumer(ctx, []string{topic + "@earliest"})
	if err != nil {
		return err
	}
	defer c.Close()
	for r, err := range c.Records(ctx) {
		if err != nil || !each(r.Value) {
			return err
		}
	}
	return ctx.Err()
}

// streams returns the same servers for the loads of nats.go.
func (s *trunklineServers) streams() streamServers {
	all := streamServers{processes: s.processes}
	for _, b := range s.brokers {
		all.addresses = append(all.addresses, b.Client)
	}
	if s.unsynced {
		all.configure = s.stopSyncing
	}
	all.runnerOf = func(tb testing.TB, c *jetstream.ConsumerInfo) int {
		group, err := s.client.GroupInfo(tb.Context(), c.Stream+":"+c.Name)
		must(tb, err)
		m, err := s.client.Metadata(tb.Context())
		must(tb, err)
		b := m.Brokers[slices.IndexFunc(m.Brokers, func(b trunkline.Broker) bool { return int(b.ID) == *group.Broker })]
		return slices.Index(all.addresses, fmt.Sprint(b.Host, ":", b.Port))
	}
	return all
}
