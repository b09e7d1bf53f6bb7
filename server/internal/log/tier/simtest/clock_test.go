package simtest

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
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

func TestFirstStartAfterAnUpgradeKeepsTheHistoryUnderAWrongClock(t *testing.T) {
	run(t, alone, evicting+" retention.time=90d", func(t *testing.T, c *tiered) {
		b := c.Brokers[0]
		c.publish(b, 20)
		c.awaitEvicted(b)
		b.Stop()
		scenario.Must(t, b.Files().Remove(filepath.Join(b.Data, "age-clock")))
		sim.SetClock(c.Cluster, b, year)
		c.bucket.SetSkew(year)
		b.Start()
		pause(time.Minute)
		c.wantFrom(0)
	})
}

func TestExpiredObjectsWaitOneDelayAfterTheClockIsCorrected(t *testing.T) {
	run(t, alone, evicting, func(t *testing.T, c *tiered) {
		c.publish(c.Brokers[0], 20)
		c.awaitEvicted(c.Brokers...)
		c.restartWithClock(year)
		scenario.AwaitAnswer(t, c.Brokers[0], "TOPIC TRIM t/0@20", "+OK")
		c.restartWithClock(0)
		c.wantEmptyOnlyAfterTheDelay()
	})
}

func TestDeletedTopicWaitsOneDelayAfterTheClockIsCorrected(t *testing.T) {
	run(t, testcluster.Options{}, evicting, func(t *testing.T, c *tiered) {
		c.publish(c.Brokers[0], 20)
		c.awaitEvicted(c.Brokers...)
		c.bucket.SetSkew(year)
		scenario.Ask(t, c.Brokers[0], "TOPIC DELETE t", "+OK")
		pause(5 * time.Second)
		store := sim.Metadata(c.Cluster)
		all, err := catalog.TierDeletions(t.Context(), store)
		if len(all) != 1 || all[0].Marked.IsZero() {
			t.Fatalf("got the deletions %v, %v", all, err)
		}
		all[0].Marked = all[0].Marked.Add(year) // sim.SetClock does not reach this time
		scenario.Must(t, all[0].Write(t.Context(), store))
		c.bucket.SetSkew(0)
		c.wantEmptyOnlyAfterTheDelay()
	})
}
