package cluster

import (
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestNATSClientFailsOverToAnotherBroker(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, scenario.Options(1))
	first := c.Brokers[0]
	nc := dialReconnecting(t, first, nats.ReconnectWait(time.Millisecond))
	sub, err := nc.SubscribeSync("$news")
	if err != nil {
		t.Fatal(err)
	}
	second := c.Add()
	scenario.AwaitConnected(t, first, second)
	harness.Eventually(t, "the client knows the new broker", func() bool {
		return slices.Contains(nc.DiscoveredServers(), "nats://"+second.Address)
	})
	first.Kill()
	harness.Eventually(t, "the client is at the other broker", func() bool { return nc.ConnectedAddr() == second.Address })
	if err := nc.Flush(); err != nil {
		t.Fatal(err)
	}
	scenario.Ask(t, second, "PUB $news 2\r\nhi", "+OK")
	if m, err := sub.NextMsg(harness.Patience); err != nil || string(m.Data) != "hi" {
		t.Errorf("got %v %v", m, err)
	}
}

// dialReconnecting connects a NATS client that never stops reconnecting.
func dialReconnecting(t *testing.T, b *testcluster.Broker, o ...nats.Option) *nats.Conn {
	t.Helper()
	nc, err := nats.Connect("nats://"+b.Address, append(o, nats.MaxReconnects(-1), nats.Timeout(harness.Patience))...)
	scenario.Must(t, err)
	t.Cleanup(nc.Close)
	return nc
}
