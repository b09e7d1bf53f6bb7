package bridge

import (
	"fmt"
	"syscall"
	"testing"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// The bridge connects to a second Trunkline server instead of a NATS server.
func TestBridgeImportsOnlySinglePartitionTopicsFromTrunkline(t *testing.T) {
	t.Parallel()
	far := (&house{t: t, trunkline: harness.Start(t)}).dial()
	produce(t, far, "one", 0, 3000)
	if err := far.CreateTopic(t.Context(), "many", trunkline.TopicConfig{Partitions: 2}); err != nil {
		t.Fatal(err)
	}
	near := &house{t: t, trunkline: harness.StartIn(t, []string{
		"TRUNKLINE_BRIDGES=[{name: house, nats: " + far.Address() + ", import: [{stream: one, to: copy}, {stream: many, to: many}]}]",
	})}
	c := near.dial()
	near.read(c, "copy", 3000)
	near.trunkline.KillPlugin("bridge", "house", syscall.SIGKILL)
	produce(t, far, "one", 3000, 6000)
	for i, r := range near.read(c, "copy", 6000) {
		if string(r.Value) != fmt.Sprint(i) {
			t.Fatalf("record %d is %q", i, r.Value)
		}
	}
	harness.Eventually(t, "the topic with two partitions is refused", func() bool {
		b, err := c.BridgeInfo(t.Context(), "house")
		return err == nil && len(b.Flows) == 2 &&
			b.Flows[1].LastError == "stream many is a Trunkline topic with 2 partitions, which can only be exported; add the bridge to that server"
	})
}
