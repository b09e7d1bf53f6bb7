package simtest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestTrimThatTierOnOvertakesStaysInEffect(t *testing.T) {
	run(t, alone, "", func(t *testing.T, c *tiered) {
		b := c.Brokers[0]
		c.CreateTopic("other", "tier=on") // the first one changes the format on the disk
		c.publish(b, 23)
		pause(5 * time.Second)
		thaw := b.FreezeDisk()
		trim := b.Line()
		trim.Send("TOPIC TRIM t/0@22\n")
		pause(100 * time.Millisecond)
		alter := b.Line()
		alter.Send("TOPIC ALTER t tier=on\n")
		pause(time.Second)
		thaw()
		scenario.Expect(t, alter, "+OK…")
		scenario.Expect(t, trim, "+OK t/0@22")
		pause(2 * time.Second)
		c.wantFrom(22)
	})
}

func TestEvictionFreesACompletelyFullDisk(t *testing.T) {
	for _, o := range []testcluster.Options{alone, {}} {
		run(t, o, "tier=on", func(t *testing.T, c *tiered) {
			b := c.Brokers[0]
			c.bucket.Intercept(refuse)
			scenario.Pipeline(t, b, "0", scenario.NumberedRequest(7, 0))
			c.end = 2
			c.publish(b, 60)
			var frees []func()
			for _, b := range c.Brokers {
				frees = append(frees, b.FillDisk(0))
			}
			pause(5 * time.Second)
			c.bucket.Intercept(nil)
			c.awaitEvicted(c.Brokers...)
			pause(time.Second)
			for _, free := range frees {
				free()
			}
			testcluster.PowerLoss(c.Brokers...)
			c.StartAll()
			testcluster.Await(t, "all records are read", func() error { return c.read(b, 2) })
			scenario.Pipeline(t, b, "0", scenario.NumberedRequest(7, 0))
		})
	}
}

func TestFollowerEvictsNothingUntilItHasSeenTierOn(t *testing.T) {
	run(t, testcluster.Options{Session: 20 * time.Second}, "", func(t *testing.T, c *tiered) {
		leader := c.leader()
		lagging := c.Others(leader)[0]
		c.publish(leader, 20)
		c.Cut(lagging.ID, testcluster.ZooKeeper)
		leader.Line().Send("TOPIC ALTER t " + evicting + "\n")
		c.awaitEvicted(leader)
		c.publish(leader, 5)
		pause(time.Second)
		if _, local := lagging.Copy("t", 0); local[0].Offset != 0 {
			t.Errorf("the follower starts at %d", local[0].Offset)
		}
		scenario.Must(t, c.read(lagging, 0))
		c.Heal()
		c.awaitEvicted(c.Brokers...)
		c.wantFrom(0)
	})
}

func TestUploadsContinueAfterPowerLossesWithoutSyncs(t *testing.T) {
	for _, replicas := range []string{"1", "3"} {
		run(t, testcluster.Options{}, evicting+" sync=never replicas="+replicas, func(t *testing.T, c *tiered) {
			sim.LoseAllUnsynced(c.Cluster)
			c.publish(c.leader(), 23)
			c.awaitEvicted(c.leader())
			scenario.Ask(t, c.leader(), "TOPIC TRIM t/0@22", "+OK")
			testcluster.PowerLoss(c.Brokers...)
			c.StartAll()
			scenario.AwaitHealth(t, c.Cluster)
			c.end = 22 + int64(len(scenario.Read(t, c.leader(), "t/0@22", 9)))
			c.publish(c.leader(), 20)
			c.awaitEvicted(c.leader())
			c.wantFrom(22)
		})
	}
}

func TestUploadsContinueWhileReplicasAreAddedAndRemoved(t *testing.T) {
	run(t, testcluster.Options{}, evicting+" replicas=1 segment.time=1s", func(t *testing.T, c *tiered) {
		for _, replicas := range []int{3, 1, 2} {
			for range 2 {
				c.publish(c.leader(), 1)
				pause(5 * time.Second)
				testcluster.PowerLoss(c.Brokers...)
				c.StartAll()
				scenario.AwaitHealth(t, c.Cluster)
			}
			scenario.Ask(t, c.leader(), fmt.Sprint("TOPIC ALTER t replicas=", replicas), "+OK")
			scenario.AwaitInSync(t, c.Brokers[0], "t", replicas)
			c.publish(c.leader(), 10)
			c.awaitEvicted(c.leader())
		}
		c.wantFrom(0)
	})
}

func TestFailoverLongAfterAnUncleanElectionNeedsNoBucket(t *testing.T) {
	run(t, testcluster.Options{Brokers: 2}, evicting+" replicas=2 min.insync=1 segment.time=1s", func(t *testing.T, c *tiered) {
		winner := c.leader()
		winner.Kill()
		other := awaitOtherLeader(c, winner)
		c.publish(other, 1)
		pause(5 * time.Second)
		other.Kill()
		pause(5 * time.Second)
		winner.Start()
		testcluster.Await(t, "the election succeeds", func() error { return winner.Query("CLUSTER ELECT t/0 unclean=true", new(any)) })
		other.Start()
		c.publish(c.leader(), 1)
		pause(5 * time.Second) // the local logs are empty

		c.bucket.Intercept(refuse)
		leader := c.leader()
		leader.Kill()
		c.publish(awaitOtherLeader(c, leader), 1)
	})
}

func TestSoleReplicaThatHasLostItsDiskContinuesAfterTheUploadedRecords(t *testing.T) {
	run(t, testcluster.Options{}, evicting+" replicas=1", func(t *testing.T, c *tiered) {
		b := c.leader()
		c.publish(b, 20)
		c.awaitEvicted(b)
		other := c.Others(b)[0]
		scenario.Ask(t, other, "CLUSTER ELECT t/0 unclean=true", "-ERR BAD_ARGS")
		b.Wipe()
		if err := b.TryStart(); err == nil || !strings.Contains(b.Log(), "or is tiered") {
			t.Fatalf("the start before the election: %v", err)
		}
		scenario.AwaitAnswer(t, other, "CLUSTER ELECT t/0 unclean=true", "log_end")
		c.end = int64(c.manifest().End)
		b.Start()
		for _, request := range []string{"CLUSTER ELECT t/0 unclean=true dry_run=true", "CLUSTER ELECT t/0 unclean=true"} {
			c.bucket.Intercept(refuse)
			scenario.AwaitAnswer(t, b, request, errAway.Error())
			c.bucket.Intercept(nil)
			scenario.AwaitAnswer(t, b, request, fmt.Sprint(":", c.end))
		}
		c.wantFrom(0)
		c.publish(b, 20)
		c.awaitEvicted(b)
		c.wantFrom(0)
	})
}

func TestTakeoverResumesUploadsAfterTheEpochsHaveFallen(t *testing.T) {
	run(t, testcluster.Options{}, evicting, func(t *testing.T, c *tiered) {
		b := c.leader()
		c.publish(b, 10)
		c.awaitEvicted(c.Brokers...)
		m := c.manifest()
		m.Epoch += 100 // as after a recovery of older metadata
		c.bucket.Write(c.manifestKey(), m.Encode())
		c.publish(b, 10)
		scenario.AwaitAnswer(t, b, "TOPIC INFO t", "a later leader")
		scenario.Must(t, b.Query("TIER TAKEOVER t force=true", new(any)))
		c.awaitEvicted(c.Brokers...)
		c.wantFrom(0)
	})
}

func TestHistoryStartsInsideABatchThatExceedsABlock(t *testing.T) {
	run(t, testcluster.Options{Env: []string{"TRUNKLINE_LIMITS_PAYLOAD=2MiB"}}, "", func(t *testing.T, c *tiered) {
		b := c.leader()
		scenario.Ask(t, b, "TOPIC ALTER t segment.bytes=4MiB message.bytes=2MiB", "+OK")
		var batch record.Builder
		batch.Reset(nil)
		for ; c.end < 150; c.end++ {
			batch.Append(&record.Record{Timestamp: time.Now().UnixMilli(), Value: []byte(valueAt(c.end))})
		}
		scenario.Pipeline(t, b, "0", testcluster.Produce("t/0", batch.Finish(0, -1))+"\r\n")
		scenario.Ask(t, b, "TOPIC TRIM t/0@130", "+OK")
		scenario.Ask(t, b, "TOPIC ALTER t segment.time=1s "+evicting, "+OK")
		scenario.AwaitAnswer(t, b, "TOPIC INFO t", `"local_start":150`)
		c.wantFrom(130)
		scenario.Ask(t, b, "TOPIC TRIM t/0@140", "+OK")
		pause(2 * deleteDelay)
		c.wantFrom(140)
	})
}

func TestTrimWithoutAnAnswerLeavesNoHoleAfterTierOn(t *testing.T) {
	for write := 1; write <= 6; write++ {
		run(t, alone, "", func(t *testing.T, c *tiered) {
			b := c.Brokers[0]
			c.CreateTopic("other", "tier=on") // the first one changes the format on the disk
			c.publish(b, 3)
			pause(5 * time.Second)
			_, thaw := sim.FreezeAt(c.Cluster, b, write)
			b.Ask("TOPIC TRIM t/0@1")
			alter := b.Line()
			alter.Send("TOPIC ALTER t " + evicting + "\n")
			pause(3 * time.Second)
			thaw()
			scenario.Expect(t, alter, "+OK…")
			pause(time.Minute)

			if a := b.Ask("GET t/0@earliest"); strings.HasPrefix(a.Line, "-ERR") {
				t.Errorf("with a disk that hangs at write %d: %s", write, a.Line)
			}
		})
	}
}
