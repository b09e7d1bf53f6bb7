package cluster

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

func TestBridgeKeepsCoreMessagesUntilANewClusterHasFormed(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c, first := startFirstOfThree(t)
		c.Add()
		sim.Reload(c, fmt.Sprintf("cluster: {size: 3}\nbridges: [{name: b, nats: %q, import: [{subject: _INBOX.x, to: copies}]}]", first.Address))
		defer sim.Reload(c, "cluster: {size: 3}") // nats.go stops the fake clock while it reconnects to a stopping source
		<-time.After(5 * time.Second)
		source := scenario.DialNATS(t, first)
		const count = 20
		for i := range count {
			scenario.Must(t, source.Publish("_INBOX.x", fmt.Append(nil, i)))
		}
		for range 5 {
			<-time.After(11 * time.Second)
			info := scenario.Query(first, "BRIDGE INFO b") + scenario.Query(c.Brokers[1], "BRIDGE INFO b")
			if !strings.Contains(info, "2 of 3 have joined") {
				t.Errorf("the reason is missing in %s", info)
			}
		}
		c.Add()
		<-time.After(30 * time.Second)
		got := first.ReadAll("copies", 0)
		if len(got) != count {
			t.Fatalf("the early messages have become %v", got)
		}
	})
}
