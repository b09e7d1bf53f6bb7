package cluster

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// The flags change only the configuration, because a simulated broker keeps its ports.

func TestBrokerBeyondLoopbackStartsOnlyIfItsClusterHasUsers(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{})
		b := c.Broker(3)
		b.Stop()
		b.SetFlags("--listen", "192.0.2.1:8765", "--insecure", "plaintext")
		if err := b.TryStart(); !strings.Contains(fmt.Sprint(err), "the server has no users") {
			t.Fatalf("without users: %v", err)
		}
		scenario.Request(t, c.Broker(1).Line(), "USER ADD root admin=true password=secret", "DATA …")
		b.Start()
	})
}

func TestFirstUserIsRefusedWhileItWouldLogInOverOpenHTTP(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		const add = "USER ADD root admin=true password=secret"
		c := sim.Start(t, testcluster.Options{Alone: true, Prepare: func(b *testcluster.Broker) { b.SetFlags("--http", "192.0.2.1:8766") }})
		line := c.Brokers[0].Line()
		scenario.Request(t, line, add, "-ERR NOT_ALLOWED 'users would log in at the HTTP port, but the server has no TLS…")
		sim.Reload(c, "insecure: [plaintext]")
		scenario.Request(t, line, add, "DATA …")
	})
}
