package simtest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/membucket"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func awaitOtherLeader(c *tiered, former *testcluster.Broker) *testcluster.Broker {
	return c.Broker(c.Others(former)[0].WaitFor("t", "another broker leads", func(p testcluster.Partition) bool {
		return p.Leader > 0 && p.Leader != former.ID
	})[0].Leader)
}

func TestPublishesRecentReadsAndFailoversWorkWithoutBucket(t *testing.T) {
	for name, hook := range map[string]membucket.Hook{"it refuses": refuse, "it hangs": hang} {
		t.Run(name, func(t *testing.T) {
			run(t, testcluster.Options{}, evicting, func(t *testing.T, c *tiered) {
				first := c.leader()
				c.publish(first, 20)
				c.awaitEvicted(c.Brokers...)
				c.bucket.Intercept(hook)
				c.publish(first, 20)
				first.Kill()
				second := awaitOtherLeader(c, first)
				c.publish(second, 20)
				first.Start()
				c.WaitInSync("t")
				for _, b := range c.Brokers {
					scenario.Must(t, c.read(b, 20))
					c.wantUnreadable(b, 0, "object storage")
					scenario.Ask(t, b, "GET t/0@earliest", "-ERR STORAGE_UNAVAILABLE")
				}
				scenario.Ask(t, second, "TOPIC TRIM t/0@30", "-ERR STORAGE_UN")
				c.bucket.Intercept(nil)
				c.awaitEvicted(c.Brokers...)
				c.wantFrom(0)
			})
		})
	}
}

func TestNothingIsEvictedWhileBucketIsUnavailable(t *testing.T) {
	run(t, alone, "tier=on local.time=10s", func(t *testing.T, c *tiered) {
		c.publish(c.Brokers[0], 30)
		pause(2 * time.Second)
		c.bucket.Intercept(refuse)
		pause(time.Minute)
		scenario.Must(t, c.read(c.Brokers[0], 0))
	})
}

func TestMovedReplicaCopiesOnlyTheLocalPartAndCountsTransactions(t *testing.T) {
	run(t, testcluster.Options{}, evicting+" replicas=1", func(t *testing.T, c *tiered) {
		from := c.leader()
		to := c.Others(from)[0]
		line := from.Line()
		for i := range int64(30) {
			line.Ask("BEGIN")
			line.Ask("SEND t " + valueAt(i))
			scenario.Request(t, line, "COMMIT", "+OK…")
		}
		c.awaitEvicted(from)
		before := c.bucket.Counts().GetBytes
		scenario.Must(t, to.Query(fmt.Sprint("CLUSTER MOVE t/0 to=", to.ID), new(any)))
		scenario.AwaitMoved(t, to)
		if local, _ := to.Copy("t", 0); len(local) > 64<<10 || c.bucket.Counts().GetBytes-before > 2*valueBytes {
			t.Errorf("the move has copied %d bytes, and downloaded %d", len(local), c.bucket.Counts().GetBytes-before)
		}
		for _, b := range c.Brokers {
			if got := len(b.ReadAll("t", 0)); got != 30 {
				t.Errorf("broker %d returns %d records", b.ID, got)
			}
			scenario.AwaitAnswer(t, b, "GET t/0@-25 1", "MSG t/0@10 ")
		}
	})
}

func TestStaleLeaderChangesNothingInTheBucket(t *testing.T) {
	run(t, testcluster.Options{}, evicting+" retention.time=1m", func(t *testing.T, c *tiered) {
		stale := c.leader()
		c.publish(stale, 20)
		c.awaitEvicted(c.Brokers...)
		c.Isolate(stale)
		next := awaitOtherLeader(c, stale)
		c.bucket.Intercept(func(_ context.Context, call membucket.Call, apply func() error) error {
			if call.Broker == stale.ID && (call.Op == membucket.Delete || call.Op == membucket.Put && isManifest(call.Key)) {
				t.Errorf("the stale leader calls %+v", call)
			}
			return apply()
		})
		scenario.Ask(t, next, "TOPIC ALTER t retention.time=1d", "+OK")
		c.publish(next, 20)
		pause(time.Minute + 2*deleteDelay)
		c.bucket.Intercept(nil)
		c.Heal()
		c.wantFrom(0)
	})
}

func TestUncleanElectionKeepsTheUploadedRecords(t *testing.T) {
	for _, stray := range []int{0, 10, 60} { // records that only the winner has
		t.Run(fmt.Sprint(stray), func(t *testing.T) {
			run(t, testcluster.Options{}, evicting, func(t *testing.T, c *tiered) {
				winner := c.leader()
				c.publish(winner, 10)
				c.CutFromPeers(winner)
				for range stray {
					winner.Ask(testcluster.Produce("t/0 acks=1", testcluster.Batch("stray")))
				}
				winner.Kill()
				c.DropCut()
				c.Heal()
				c.publish(awaitOtherLeader(c, winner), 30)
				c.awaitEvicted(c.Others(winner)...)
				testcluster.Kill(c.Others(winner)...)
				c.end = int64(c.manifest().End)

				c.bucket.Intercept(refuse)
				winner.Start()
				scenario.AwaitAnswer(t, winner, "CLUSTER ELECT t/0 unclean=true", "needs object storage")
				c.bucket.Intercept(nil)
				if got := scenario.Query(winner, "CLUSTER ELECT t/0 unclean=true"); !strings.Contains(got, fmt.Sprint(":", c.end)) {
					t.Errorf("the election does not name the end %d: %s", c.end, got)
				}
				c.StartAll()
				c.publish(c.leader(), 20)
				c.awaitEvicted(c.Brokers...)
				c.wantFrom(0)
				if slices.ContainsFunc(c.Brokers, func(b *testcluster.Broker) bool { return strings.Contains(b.Log(), "different records") }) {
					t.Error("a leader has found the bucket diverged")
				}
			})
		})
	}
}
