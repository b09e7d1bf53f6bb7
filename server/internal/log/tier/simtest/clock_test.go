package simtest

import (
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

const year = 365 * 24 * time.Hour

// restartWithClock gives the bucket the clock of the broker, as a directory has it.
func (c *tiered) restartWithClock(offset time.Duration) {
	b := c.Brokers[0]
	b.Stop()
	sim.SetClock(c.Cluster, b, offset)
	c.bucket.SetSkew(offset)
	b.Start()
}

func TestRetentionKeepsItsTimeUnderAWrongClock(t *testing.T) {
	for name, offsets := range map[string][2]time.Duration{"ahead": {0, year}, "was behind": {-year, 0}, "was ahead": {year, 0}} {
		t.Run(name, func(t *testing.T) {
			run(t, alone, evicting+" segment.time=1s retention.time=2m", func(t *testing.T, c *tiered) {
				c.restartWithClock(offsets[0])
				c.publish(c.Brokers[0], 10)
				pause(10 * time.Second)
				c.restartWithClock(offsets[1])
				pause(time.Minute)
				c.wantFrom(0)
				pause(time.Minute + 5*time.Second)
				c.wantFrom(10)
			})
		})
	}
}
