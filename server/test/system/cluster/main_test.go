// Package cluster runs several brokers with a real ZooKeeper, as one system.
package cluster

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/plugins/metadata/zookeeper/zookeepertest"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// start starts brokers 1 to n of a new cluster. It returns when all are connected.
func start(t *testing.T, n int, args ...string) []*harness.Server {
	t.Helper()
	return startAt(t, zookeepertest.Start(t), n, args...)
}

// startAt is start with a ZooKeeper of the caller's.
func startAt(t *testing.T, zk *zookeepertest.Server, n int, args ...string) []*harness.Server {
	t.Helper()
	brokers := make([]*harness.Server, n)
	for i := range brokers {
		brokers[i] = harness.Start(t, append([]string{"--zookeeper", zk.Address}, args...)...)
	}
	connected(t, brokers...)
	return brokers
}

// connected waits until each of the brokers sees all others.
func connected(t *testing.T, brokers ...*harness.Server) {
	t.Helper()
	for _, b := range brokers {
		harness.Eventually(t, "all brokers are connected", func() bool {
			c := b.Dial()
			defer func() { _ = c.Conn().Close() }()
			c.Send("CLUSTER INFO\n")
			c.Read()
			return strings.Count(c.Read(), `"state":"running"`) == len(brokers)
		})
	}
}

// ask sends a line on a connection of its own, whose answer must begin with want.
func ask(t *testing.T, s *harness.Server, line, want string) {
	t.Helper()
	c := s.Dial()
	defer func() { _ = c.Conn().Close() }()
	if got := c.Ask(line); !strings.HasPrefix(got, want) {
		t.Errorf("%s: %q, want %q", line, got, want)
	}
}

// read returns the values of the first n records of a partition.
func read(t *testing.T, s *harness.Server, partition string, n int) (values []string) {
	t.Helper()
	c := s.Dial()
	defer func() { _ = c.Conn().Close() }()
	c.Send(fmt.Sprintf("GET %s %d\n", partition, n))
	for {
		head := c.Read()
		if !strings.HasPrefix(head, "MSG ") {
			if !strings.HasPrefix(head, "+OK") {
				t.Errorf("GET %s: %s", partition, head)
			}
			return values
		}
		values = append(values, c.Read())
	}
}

// newJetStream waits long for answers. The first request creates the log of the groups, which is slow on a busy machine.
func newJetStream(nc *nats.Conn) (jetstream.JetStream, error) {
	return jetstream.New(nc, jetstream.WithDefaultTimeout(harness.Patience/2))
}
