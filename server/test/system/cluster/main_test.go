// Package cluster has the tests of clusters that need processes, the command line or a real ZooKeeper. Those of how a
// server joins a cluster start their servers one by one.
package cluster

import (
	"os"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata/zookeeper"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// openMetadata connects the test to the cluster's ZooKeeper.
func openMetadata(t *testing.T, c *testcluster.Cluster) *zookeeper.Store {
	t.Helper()
	s, err := zookeeper.Open(zookeeper.Options{Servers: []string{c.ZooKeepers[0].Address}, Chroot: "/trunkline", Session: 10 * time.Second})
	scenario.Must(t, err)
	t.Cleanup(func() { _ = s.Close() })
	return s
}
