package simtest

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/membucket"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestTrimSurvivesTheLeaderAndReachesTheBucketAfterTheDelay(t *testing.T) {
	run(t, testcluster.Options{}, evicting, func(t *testing.T, c *tiered) {
		leader := c.leader()
		c.publish(leader, 41)
		c.awaitEvicted(c.Brokers...)
		before := len(c.objects())
		scenario.Ask(t, c.Others(leader)[0], "TOPIC TRIM t/0@20", "+OK t/0@20")
		leader.Kill()
		leader.Start()
		c.wantFrom(20)
		scenario.Ask(t, leader, "GET t/0@19", "-ERR OFFSET_OUT_OF_RANGE")
		if len(c.objects()) != before {
			t.Error("objects are deleted before the delay")
		}
		pause(2 * deleteDelay)
		c.wantNoGarbage()
		scenario.Ask(t, leader, "TOPIC TRIM t/0@40", "+OK t/0@40")
		c.publish(leader, 10)
		c.awaitEvicted(c.Brokers...)
		c.wantFrom(40)
	})
}

func TestRetentionBySizeCoversBothTiers(t *testing.T) {
	run(t, alone, "tier=on local.bytes=256KiB retention.bytes=1MiB", func(t *testing.T, c *tiered) {
		c.publish(c.Brokers[0], 300)
		pause(2 * deleteDelay)
		start := int64(c.manifest().Start)
		if kept := c.end - start; kept < 104 || kept > 112 {
			t.Errorf("%d records are kept", kept)
		}
		c.wantFrom(start)
		c.wantNoGarbage()
	})
}

func TestRetentionByAgeWaitsForBothClocks(t *testing.T) {
	for _, skew := range []time.Duration{-2 * time.Minute, 0, time.Hour} {
		t.Run(fmt.Sprint(skew), func(t *testing.T) {
			run(t, alone, "", func(t *testing.T, c *tiered) {
				c.bucket.SetSkew(skew)
				scenario.Ask(t, c.Brokers[0], "TOPIC ALTER t retention.time=1m "+evicting, "+OK")
				c.publish(c.Brokers[0], 20)
				pause(50*time.Second - min(skew, 0))
				c.wantFrom(0)
				pause(15 * time.Second)
				c.wantFrom(20)
			})
		})
	}
}

func TestFailingDeletionsDoNotSlowTheUploads(t *testing.T) {
	run(t, alone, evicting+" retention.bytes=1MiB", func(t *testing.T, c *tiered) {
		b := c.Brokers[0]
		c.bucket.Intercept(func(_ context.Context, call membucket.Call, apply func() error) error {
			if call.Op == membucket.Delete {
				return errAway
			}
			return apply()
		})
		c.publish(b, 150)
		pause(2 * deleteDelay)
		c.publish(b, 60)
		pause(2 * time.Second)
		if local := scenario.SegmentsOf(b, "t"); len(local) != 1 {
			t.Errorf("%d segments are local", len(local))
		}
		c.bucket.Intercept(nil)
		pause(2 * deleteDelay)
		c.wantNoGarbage()
	})
}

func TestTrimThatTheNextLeaderRefusesStaysUnknown(t *testing.T) {
	run(t, testcluster.Options{}, evicting, func(t *testing.T, c *tiered) {
		first := c.leader()
		c.publish(first, 30)
		c.awaitEvicted(first)
		stored := make(chan struct{})
		c.bucket.Intercept(func(ctx context.Context, call membucket.Call, apply func() error) error {
			if call.Broker != first.ID {
				return errAway
			}
			err := apply()
			if call.Op != membucket.Put || !isManifest(call.Key) || c.manifest().Start == 0 {
				return err
			}
			close(stored)
			return hang(ctx, call, apply)
		})
		var crash sync.WaitGroup
		crash.Go(func() {
			<-stored
			first.Kill()
		})
		asked := c.Others(first)[0]
		scenario.Ask(t, asked, "TOPIC TRIM t/0@20", "-ERR STORAGE_UNKNOWN")
		crash.Wait()
		for _, b := range c.Others(first) { // these requests reach only the next leader
			scenario.Ask(t, b, "TOPIC TRIM t/0@25", "-ERR STORAGE_UNAVAILABLE 'trim of t/0: nothing was deleted")
		}
		c.bucket.Intercept(nil)
		first.Start()
		c.wantFrom(20)
	})
}
