package simtest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/membucket"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestOlderManifestListsTheLaterObjectsAgain(t *testing.T) {
	run(t, testcluster.Options{}, evicting, func(t *testing.T, c *tiered) {
		var copies [][]byte
		for range 3 {
			content, _ := c.bucket.Read(c.manifestKey())
			copies = append(copies, content)
			c.publish(c.leader(), 10)
			c.awaitEvicted(c.Brokers...)
			c.leader().Kill()
			c.StartAll()
		}
		for _, older := range copies {
			c.bucket.Write(c.manifestKey(), older)
			c.publish(c.leader(), 10)
			pause(3 * deleteDelay)
			c.awaitEvicted(c.Brokers...)
			c.wantFrom(0)
		}
	})
}

func TestManifestFromBeforeTheFirstClaimDoesNotRaiseTheStart(t *testing.T) {
	run(t, alone, evicting, func(t *testing.T, c *tiered) {
		b := c.Brokers[0]
		c.publish(b, 10)
		c.awaitEvicted(b)
		c.bucket.Intercept(func(_ context.Context, call membucket.Call, apply func() error) error {
			if call.Op == membucket.Put { // prolongs the time until the next claim
				return errAway
			}
			return apply()
		})
		first := manifest.New(c.manifest().Owner)
		c.bucket.Write(c.manifestKey(), first.Encode())
		pause(deleteDelay)
		scenario.RequestLines(t, b.Line(), "JOIN g t", "+OK…", "ASSIGN g 1 t/0@0")
		c.bucket.Intercept(nil)
		pause(deleteDelay)
		c.wantFrom(0)
	})
}

func TestOlderManifestWithALostObjectIsAnErrorAndDeletesNothing(t *testing.T) {
	run(t, alone, evicting, func(t *testing.T, c *tiered) {
		b := c.Brokers[0]
		c.publish(b, 10)
		c.awaitEvicted(b)
		older, _ := c.bucket.Read(c.manifestKey())
		listed := len(c.objects())
		c.publish(b, 20)
		c.awaitEvicted(b)
		before := c.objects()
		c.bucket.Write(before[listed], []byte("lost"))
		c.bucket.Write(c.manifestKey(), older)
		pause(2 * deleteDelay)
		c.wantUnreadable(b, 0, "read from offset")
		if after := c.objects(); !slices.Equal(before, after) {
			t.Errorf("the bucket had %v, and has %v", before, after)
		}
		scenario.Ask(t, b, "TOPIC TRIM t/0@20", "+OK")
		c.wantFrom(20)
	})
}

func TestSearchByTimeFailsAtRecordsThatTheManifestLacks(t *testing.T) {
	run(t, alone, evicting, func(t *testing.T, c *tiered) {
		b := c.Brokers[0]
		c.publish(b, 10)
		c.awaitEvicted(b)
		older, _ := c.bucket.Read(c.manifestKey())
		pause(time.Second)
		search := "GET t/0@" + time.Now().UTC().Format("2006-01-02T15:04:05.000Z") + " 1"
		c.publish(b, 10)
		c.awaitEvicted(b)
		c.bucket.Intercept(func(_ context.Context, call membucket.Call, apply func() error) error {
			if call.Op == membucket.Put { // so the leader cannot note a hole
				return errAway
			}
			return apply()
		})
		c.bucket.Write(c.manifestKey(), older)
		pause(deleteDelay)
		scenario.Ask(t, b, search, "-ERR STORAGE_UNAVAILABLE")
	})
}

func TestUncleanElectionKeepsTheObjectsThatAnOlderManifestLacks(t *testing.T) {
	run(t, testcluster.Options{}, evicting, func(t *testing.T, c *tiered) {
		winner := c.leader()
		c.publish(winner, 10)
		c.awaitEvicted(c.Brokers...)
		older, _ := c.bucket.Read(c.manifestKey())
		winner.Kill()
		c.publish(awaitOtherLeader(c, winner), 30)
		c.awaitEvicted(c.Others(winner)...)
		testcluster.Kill(c.Others(winner)...)
		c.end = int64(c.manifest().End)
		c.bucket.Write(c.manifestKey(), older)

		winner.Start()
		scenario.AwaitAnswer(t, winner, "CLUSTER ELECT t/0 unclean=true", fmt.Sprint(":", c.end))
		c.StartAll()
		c.publish(c.leader(), 10)
		pause(3 * deleteDelay)
		c.wantFrom(0)
	})
}

func TestSweepSparesTheOnlyGoodCopyOfAListedObject(t *testing.T) {
	run(t, alone, "tier=on", func(t *testing.T, c *tiered) {
		b := c.Brokers[0]
		c.publish(b, 30)
		pause(2 * time.Second)
		older, _ := c.bucket.Read(c.manifestKey())
		c.bucket.Remove(c.objects()[0])
		scenario.Ask(t, b, "TOPIC ALTER t local.bytes=0", "+OK")
		c.awaitEvicted(b)
		b.Stop()
		before := c.objects()
		c.bucket.Write(c.manifestKey(), older)
		b.Start()
		pause(30 * deleteDelay)
		if after := c.objects(); !slices.Equal(before, after) {
			t.Errorf("the bucket had %v, and has %v", before, after)
		}
	})
}

func TestManifestThatCannotBeWrittenLeavesOneUploadWhichAnElectionLists(t *testing.T) {
	run(t, testcluster.Options{}, evicting+" replicas=1", func(t *testing.T, c *tiered) {
		b := c.leader()
		c.publish(b, 10)
		c.awaitEvicted(b)
		c.bucket.Intercept(func(_ context.Context, call membucket.Call, apply func() error) error {
			if call.Op == membucket.Put && isManifest(call.Key) {
				return errAway
			}
			return apply()
		})
		c.publish(b, 10)
		pause(2 * time.Second)
		before := c.objects()
		pause(time.Minute)
		if after := c.objects(); len(after) != len(before) || len(after) == len(c.manifest().Objects) {
			t.Fatalf("the bucket had %v, and has %v", before, after)
		}
		other := c.Others(b)[0]
		b.Wipe()
		c.bucket.Intercept(nil)
		scenario.AwaitAnswer(t, other, "CLUSTER ELECT t/0 unclean=true", "log_end")
		b.Start()
		pause(5 * time.Second)
		preview := scenario.Query(b, "CLUSTER ELECT t/0 unclean=true dry_run=true")
		scenario.AwaitAnswer(t, b, "CLUSTER ELECT t/0 unclean=true", "log_end")
		m := c.manifest()
		if len(m.Objects) != len(before) || !strings.Contains(preview, fmt.Sprint(`"log_end":`, m.End)) {
			t.Errorf("the preview is %s, and the manifest %+v", preview, m)
		}
		c.end = int64(m.End)
		c.wantFrom(0)
	})
}

func TestOlderManifestWithoutTheFirstOrLastObjectsIsAnError(t *testing.T) {
	const running, restart, takeover = "running", "restart", "takeover"
	for _, row := range []struct {
		isClaimed bool
		lost      string
		events    []string
	}{
		{true, "first", []string{restart, takeover}},
		{true, "last", []string{restart, takeover}},
		{true, "all", []string{restart, takeover}},
		{false, "first", []string{running, restart, takeover}},
		{false, "last", []string{restart, takeover}},
		{false, "all", []string{running}}, // a later leader finds the same state as after tier=on for a trimmed topic
	} {
		for _, event := range row.events {
			t.Run(fmt.Sprint("claimed=", row.isClaimed, " ", row.lost, " ", event), func(t *testing.T) {
				run(t, alone, evicting, func(t *testing.T, c *tiered) {
					b := c.Brokers[0]
					pause(2 * time.Second)
					older := c.manifest()
					if !row.isClaimed {
						older.Epoch = manifest.Unclaimed
					}
					c.publish(b, 30)
					c.awaitEvicted(b)
					if event != running {
						b.Stop()
					}
					all := c.objects()
					for _, key := range map[string][]string{"first": all[:1], "last": all[len(all)-1:], "all": all}[row.lost] {
						c.bucket.Remove(key)
					}
					if event == takeover { // the leader cannot claim it before the takeover
						older.Owner = strings.Repeat("0", len(older.Owner))
					}
					c.bucket.Write(c.manifestKey(), older.Encode())
					c.StartAll()
					if event == takeover {
						scenario.AwaitAnswer(t, b, "TIER TAKEOVER t force=true", "owned")
					}
					pause(deleteDelay)
					c.wantUnreadable(b, 0, "lists none")
					c.publish(b, 1)
				})
			})
		}
	}
}

func TestManifestFromBeforeTheFirstClaimKeepsTheStartOfATrimmedTopic(t *testing.T) {
	run(t, alone, "", func(t *testing.T, c *tiered) {
		b := c.Brokers[0]
		c.publish(b, 30)
		scenario.Ask(t, b, "TOPIC TRIM t/0@10", "+OK")
		scenario.Ask(t, b, "TOPIC ALTER t "+evicting, "+OK")
		c.awaitEvicted(b)
		b.Stop()
		first := manifest.New(c.manifest().Owner)
		c.bucket.Write(c.manifestKey(), first.Encode())
		b.Start()
		c.wantFrom(10)
	})
}
