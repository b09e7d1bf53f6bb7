package transcript

import (
	"flag"
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/plugins/metadata/zookeeper/zookeepertest"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

var everywhere = flag.Bool("everywhere", false, "replay every session at each of three brokers, and not only those of SPEC.md at one of two")

// single are the sessions that show that a server is alone.
var single = map[string]string{
	"SPEC.md/CLUSTER a":           "its answer names one broker",
	"SPEC.md/The line protocol a": "its greeting names broker 1",
	"topiclife.txt":               "it names the leader",
	"refused.txt":                 "PEER is refused without a cluster only",
	"SPEC.md/Moves a":             "it has no cluster",
	"plugin.txt":                  "it has no ZooKeeper",
}

// TestRecordedSessionsInACluster replays sessions at a broker that leads none of their first partitions: those are on
// the broker that was started first.
func TestRecordedSessionsInACluster(t *testing.T) {
	zk := zookeepertest.Start(t)
	count, at := 2, []int{1}
	if *everywhere {
		count, at = 3, []int{0, 1, 2}
	}
	chroot := 0
	for name, text := range sessions(t) {
		if !*everywhere && !strings.HasPrefix(name, "SPEC.md/") {
			continue
		}
		for _, i := range at {
			chroot++
			env := []string{fmt.Sprintf("TRUNKLINE_ZOOKEEPER_CHROOT=/c%d", chroot)}
			t.Run(fmt.Sprintf("%s at broker %d", name, i+1), func(t *testing.T) {
				if why := single[name]; why != "" {
					t.Skip(why)
				}
				t.Parallel()
				brokers := make([]*harness.Server, count)
				for i := range brokers {
					brokers[i] = harness.StartIn(t, env, "--zookeeper", zk.Address)
				}
				for _, b := range brokers {
					harness.Eventually(t, "the brokers are connected", func() bool {
						c := b.Dial()
						defer func() { _ = c.Conn().Close() }()
						c.Send("CLUSTER INFO\n")
						c.Read()
						return strings.Count(c.Read(), `"state":"running"`) == count
					})
				}
				p := ways()["whole"]
				p.dial = func() (net.Conn, error) { return net.DialTimeout("tcp", brokers[i].Client, harness.Patience) }
				if err := p.play(text); err != nil {
					t.Error(err)
				}
			})
		}
	}
}
