package simtest

import (
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestReadersGetDamagedLocalRecordsFromTheBucket(t *testing.T) {
	for name, o := range map[string]testcluster.Options{"alone": alone, "replicated": {}} {
		t.Run(name, func(t *testing.T) {
			run(t, o, "tier=on", func(t *testing.T, c *tiered) {
				b := c.Brokers[0]
				if !o.Alone {
					b = c.leader()
				}
				c.publish(b, 30)
				pause(5 * time.Second)
				isWhole := scenario.FlipByte(t, b, scenario.SegmentsOf(b, "t")[1], 2*valueBytes)
				c.wantFrom(0)
				pause(time.Minute)
				if !o.Alone && !isWhole() {
					t.Error("the other replicas have not mended the segment")
				}
			})
		})
	}
}

func TestReadersGetADeletedLocalSegmentFromTheBucket(t *testing.T) {
	run(t, alone, "tier=on", func(t *testing.T, c *tiered) {
		b := c.Brokers[0]
		c.publish(b, 30)
		pause(5 * time.Second)
		b.Stop() // closes the files
		b.Start()
		scenario.Must(t, b.Files().Remove(scenario.SegmentsOf(b, "t")[1]))
		pause(10 * time.Second)
		scenario.AwaitAnswer(t, b, "FETCH t/0@8", "BATCH t/0@8")
		c.wantFrom(0)
	})
}

func TestIntactLocalRecordsBeforeDamageNeedNoBucket(t *testing.T) {
	run(t, alone, "tier=on", func(t *testing.T, c *tiered) {
		b := c.Brokers[0]
		c.publish(b, 30)
		pause(5 * time.Second)
		scenario.FlipByte(t, b, scenario.SegmentsOf(b, "t")[1], 2*valueBytes)
		c.bucket.Intercept(refuse)
		c.wantUnreadable(b, 0, errAway.Error())
		scenario.Ask(t, b, "FETCH t/0@0", "BATCH t/0@0")
		c.bucket.Intercept(nil)
		c.wantFrom(0)
	})
}

func TestFollowerRepairsMissingAndTrimmedSegments(t *testing.T) {
	run(t, testcluster.Options{}, "tier=on", func(t *testing.T, c *tiered) {
		leader := c.leader()
		c.publish(leader, 30)
		scenario.Ask(t, leader, "TOPIC TRIM t/0@2", "+OK")
		b := c.Others(leader)[0]
		segments := scenario.SegmentsOf(b, "t")
		scenario.FlipByte(t, b, segments[0], 4*valueBytes)
		scenario.Must(t, b.Files().Remove(segments[2]))
		pause(time.Minute)
		_, records := b.Copy("t", 0)
		if len(records) != 28 {
			t.Errorf("the follower has %d records", len(records))
		}
	})
}

func TestLeaderRepairsItsActiveSegment(t *testing.T) {
	run(t, testcluster.Options{}, "tier=on", func(t *testing.T, c *tiered) {
		b := c.leader()
		c.publish(b, 4)
		scenario.FlipByte(t, b, scenario.SegmentsOf(b, "t")[0], 2*valueBytes)
		c.wantFrom(0)
		testcluster.Await(t, "the segment is repaired", func() error { return c.CompareCopies("t", 0) })
		c.publish(b, 20)
		scenario.Ask(t, b, "TOPIC ALTER t local.bytes=0", "+OK")
		c.awaitEvicted(c.Brokers...)
		c.wantFrom(0)
	})
}
