package simtest

import (
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// Each call to the metadata store takes over a quarter of the session, and the registration needs several calls.
func TestSessionOutlastsASlowRegistration(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Brokers: 1, Session: 4 * time.Second})
		b := c.Broker(1)
		b.Stop()
		before := len(b.Log())
		c.SetLatency(550 * time.Millisecond)
		b.Start()
		<-time.After(time.Minute)
		log := b.Log()[before:]
		if !strings.Contains(log, "broker has joined") || strings.Contains(log, "broker has left") {
			t.Errorf("the broker has not stayed registered:\n%s", log)
		}
	})
}
