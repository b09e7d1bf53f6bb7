package bridge

import (
	"context"
	"fmt"
	"os"
	"slices"
	"testing"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/plugins/metadata/zookeeper/zookeepertest"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// Three brokers have the same bridge configuration, and the test kills the broker that imports the stream.
func TestBrokersRunABridgeOnce(t *testing.T) {
	t.Parallel()
	zookeepertest.Require(t)
	h := prepare(t, "", `import:
  - {stream: IN, to: in}
  - {subject: live, to: live}
export:
  - {topic: in2, subject: out, jetstream: true}`)
	h.stream("IN", "in")
	out := h.stream("OUT", "out")
	config, err := os.ReadFile(h.file)
	scenario.Must(t, err)
	brokers := slices.Clone(testcluster.Start(t, scenario.Options(3, string(config))).Brokers)
	clients := map[*testcluster.Broker]*trunkline.Client{}
	for _, b := range brokers {
		h.trunkline = b.Server
		clients[b] = h.dial()
	}
	var importer *testcluster.Broker
	runsOnce := func() bool {
		running := []int{0, 0, 0}
		for _, b := range brokers {
			ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
			info, err := clients[b].BridgeInfo(ctx, "house")
			cancel()
			if err != nil {
				return false
			}
			for i, f := range info.Flows {
				if f.State != "running" && f.State != "standby" {
					return false
				}
				if f.State == "running" {
					if running[i]++; i == 0 {
						importer = b
					}
				}
			}
		}
		return slices.Equal(running, []int{1, 1, 1})
	}
	harness.Eventually(t, "each flow runs once", runsOnce)
	c := clients[importer]
	harness.Eventually(t, "the topics have three replicas", func() bool {
		_ = c.CreateTopic(t.Context(), "in2", trunkline.TopicConfig{}) // it may exist
		for _, topic := range []string{"in", "in2", "live"} {
			_ = c.AlterTopic(t.Context(), topic, map[string]string{"replicas": "3"}) // it may have them
			if info, err := c.TopicInfo(t.Context(), topic); err != nil || len(info.Partitions[0].ISR) != 3 {
				return false
			}
		}
		info, err := c.ClusterInfo(t.Context())
		return err == nil && len(info.UnderReplicated) == 0 && info.GroupsMinInSync > 0
	})
	produce(t, c, "in2", 0, 100)
	h.publish("in", 0, 5000)
	victim := importer
	victim.Kill()
	brokers = slices.DeleteFunc(brokers, func(b *testcluster.Broker) bool { return b == victim })
	h.trunkline, c = brokers[0].Server, clients[brokers[0]]
	h.publish("in", 5000, 6000)
	h.wantNumbers(c, "in", 0, 6000)
	produce(t, c, "in2", 100, 200)
	for i, m := range fetch(t, out, 200) {
		if string(m.Data()) != fmt.Sprint(i) {
			t.Fatalf("message %d is %q", i, m.Data())
		}
	}
	harness.Eventually(t, "each flow runs once again", runsOnce)
	nc := h.nats.Connect()
	for i := range 300 {
		if err := nc.Publish("live", fmt.Append(nil, i)); err != nil {
			t.Fatal(err)
		}
	}
	h.wantNumbers(c, "live", 0, 300)
}
