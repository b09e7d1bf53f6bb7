package simtest

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/membucket"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// refuseWrites is a bucket that stays above its quota.
func refuseWrites(_ context.Context, call membucket.Call, apply func() error) error {
	if call.Op == membucket.Put {
		return objects.ErrFull
	}
	return apply()
}

// withFullBucket has evicted records and a backlog. The token is outdated, and no leader has claimed the manifest.
func withFullBucket(t *testing.T, test func(t *testing.T, c *tiered)) {
	for name, o := range map[string]testcluster.Options{"alone": alone, "cluster": {}} {
		t.Run(name, func(t *testing.T) {
			run(t, o, evicting, func(t *testing.T, c *tiered) {
				c.publish(c.Brokers[0], 30)
				c.awaitEvicted(c.Brokers...)
				c.bucket.Intercept(refuseWrites)
				c.publish(c.Brokers[0], 20)
				pause(2 * deleteDelay)
				c.crashAll()
				c.wantFrom(0)
				test(t, c)
			})
		})
	}
}

func (c *tiered) crashAll() {
	for _, b := range c.Brokers {
		b.Kill()
	}
	c.StartAll()
}

func (c *tiered) wantEmptyOnlyAfterTheDelay() {
	c.t.Helper()
	pause(deleteDelay / 2)
	if len(c.objects()) == 0 {
		c.t.Error("the objects are deleted before the delay")
	}
	pause(2 * deleteDelay)
	if left := c.objects(); len(left) > 0 {
		c.t.Errorf("the bucket still has %q", left)
	}
}

func TestTrimFreesAFullBucketAndSurvivesACrash(t *testing.T) {
	withFullBucket(t, func(t *testing.T, c *tiered) {
		b := c.Brokers[0]
		for _, start := range []int64{10, 40} { // in the bucket, and in the backlog
			scenario.Ask(t, b, fmt.Sprint("TOPIC TRIM t/0@", start), "+OK")
			c.crashAll()
			c.wantFrom(start)
		}
		c.wantEmptyOnlyAfterTheDelay()
		scenario.AwaitAnswer(t, b, "CLUSTER INFO", "quota")
		c.bucket.Intercept(nil)
		c.awaitEvicted(c.Brokers...)
		pause(2 * deleteDelay)
		c.wantFrom(40)
		c.wantNoGarbage()
		if start := c.manifest().Start; start != 40 {
			t.Errorf("the manifest starts at %d", start)
		}
	})
}

func TestRetentionFreesAFullBucket(t *testing.T) {
	for _, limit := range []string{"retention.bytes=128KiB", "retention.time=10s"} {
		withFullBucket(t, func(t *testing.T, c *tiered) {
			scenario.Ask(t, c.Brokers[0], "TOPIC ALTER t "+limit, "+OK")
			c.wantEmptyOnlyAfterTheDelay()
		})
	}
}

func TestDeletedTopicFreesAFullBucket(t *testing.T) {
	withFullBucket(t, func(t *testing.T, c *tiered) {
		scenario.Ask(t, c.Brokers[0], "TOPIC DELETE t", "+OK")
		c.wantEmptyOnlyAfterTheDelay()
		c.bucket.Intercept(nil)
		pause(10 * time.Second)
		if !c.manifest().Deleted {
			t.Error("the manifest is no marker")
		}
	})
}

func TestDeletionContinuesWhenTheBucketFillsDuringItsDelay(t *testing.T) {
	for _, command := range []string{"TOPIC DELETE t", "TOPIC TRIM t/0@20"} {
		run(t, alone, evicting, func(t *testing.T, c *tiered) {
			c.publish(c.Brokers[0], 20)
			c.awaitEvicted(c.Brokers...)
			scenario.Ask(t, c.Brokers[0], command, "+OK")
			pause(5 * time.Second)
			c.bucket.Intercept(refuseWrites)
			c.wantEmptyOnlyAfterTheDelay()
		})
	}
}

func TestFormerOwnerDeletesNothingInAFullBucket(t *testing.T) {
	run(t, alone, evicting, func(t *testing.T, c *tiered) {
		b := c.Brokers[0]
		c.publish(b, 20)
		c.awaitEvicted(b)
		taken, err := c.manifest().TakeOver("another")
		scenario.Must(t, err)
		c.bucket.Write(c.manifestKey(), taken.Encode())
		c.bucket.Intercept(refuseWrites)
		scenario.Ask(t, b, "TOPIC TRIM t/0@20", "-ERR")
		pause(2 * deleteDelay)
		scenario.Ask(t, b, "TOPIC DELETE t", "+OK")
		pause(2 * deleteDelay)
		c.wantNoGarbage()
	})
}

func TestFullBucketIsFreedAlthoughItAbortsUploads(t *testing.T) {
	run(t, alone, evicting, func(t *testing.T, c *tiered) {
		c.publish(c.Brokers[0], 20)
		c.awaitEvicted(c.Brokers...)
		scenario.Ask(t, c.Brokers[0], "TOPIC TRIM t/0@20", "+OK")
		c.bucket.Intercept(func(ctx context.Context, call membucket.Call, apply func() error) error {
			if call.Op == membucket.Put && isObject(call.Key) {
				return errAway
			}
			return refuseWrites(ctx, call, apply)
		})
		c.publish(c.Brokers[0], 20)
		c.wantEmptyOnlyAfterTheDelay()
	})
}
