package simtest

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
	"github.com/trunkline-mq/trunkline/server/test/harness/trouble"
)

func TestTroubleZombieLeaderAcknowledgesNothing(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := startTrouble(t, testcluster.Options{LagMax: 20 * time.Second, PublishTimeout: 2 * time.Second})
		c.Isolate(c.Leader)
		c.AwaitFailover()
		for _, acks := range []string{"all", "1"} {
			if a := c.Send(c.Leader, acks); a.Outcome == testcluster.Acked {
				t.Errorf("acks=%s: the former leader answered %q", acks, a.Line)
			}
		}
		if records, err := c.Dial(c.Leader).Get("t", 0, 0); err == nil {
			t.Errorf("the former leader returned a stale log: %v", records)
		}
		var info struct{ Partitions []struct{ Error string } }
		if err := c.Leader.Query("TOPIC INFO t", &info); err != nil || info.Partitions[0].Error == "" {
			t.Errorf("the former leader described a stale log: %v, %v", info, err)
		}
		c.Verify()
	})
}

func TestTroubleLeaderPausedBeyondItsSessionRejoins(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := startTrouble(t, testcluster.Options{})
		conn := c.Dial(c.Leader)
		c.Leader.Pause()
		c.AwaitFailover()
		conn.Send(testcluster.Produce("t/0 acks=1", testcluster.Batch("during the pause")))
		c.Leader.Resume()
		c.Answers["during the pause"] = conn.ReadAnswer()
		c.Verify()
	})
}

func TestTroubleLinkCutOneWayShrinksTheISR(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := startTrouble(t, testcluster.Options{Session: 20 * time.Second})
		for _, way := range [][2]int{{c.Leader.ID, c.Follower.ID}, {c.Follower.ID, c.Leader.ID}} {
			c.CutOneWay(way[0], way[1])
			c.Publish(c.Leader)
			c.AwaitShrink()
			c.Verify()
		}
	})
}

func TestTroubleLeaderCutFromZooKeeperIsReplaced(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := startTrouble(t, testcluster.Options{PublishTimeout: 2 * time.Second})
		c.Cut(c.Leader.ID, testcluster.ZooKeeper)
		c.Send(c.Leader, "all")
		c.AwaitFailover()
		c.Send(c.Leader, "1")
		c.Publish(c.Leader) // it gets the new leader from the other brokers, and forwards
		c.Leader.ReadAll("t", 0)
		c.Verify()
	})
}

func TestTroubleWipedPreferredLeaderStartsFirst(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := startTrouble(t, testcluster.Options{PublishTimeout: 2 * time.Second})
		preferred := c.Broker(c.WaitInSync("t")[0].Replicas[0])
		testcluster.Kill(c.Brokers...)
		preferred.Wipe()
		<-time.After(2 * c.Options.Session) // otherwise a dead broker that is still registered may be elected
		preferred.Start()
		preferred.WaitFor("t", "no broker leads", func(p testcluster.Partition) bool { return p.Leader < 0 })
		if a := c.Send(preferred, "1"); a.Outcome == testcluster.Acked {
			t.Errorf("the empty replica answered %q", a.Line)
		}
		c.Verify()
	})
}

func TestTroubleFollowerWithAFullDiskLeavesAndRejoins(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := startTrouble(t, testcluster.Options{DiskBytes: 32 << 20, Session: 20 * time.Second})
		free := c.Follower.FillDisk(64 << 10)
		c.Padding = strings.Repeat(".", 256<<10)
		harness.Eventually(t, "the follower's disk is full", func() bool {
			c.Publish(c.Leader)
			return strings.Contains(c.Follower.Log(), "disk is full")
		})
		c.AwaitShrink()
		c.Publish(c.Follower)
		free()
		c.Verify()
	})
}

func TestTroubleRetryWhoseOriginalWaitsWhenTheLeaderDies(t *testing.T) {
	for name, copied := range map[string]bool{"original survives": true, "original is lost": false} {
		runCase(t, name, func(t *testing.T) {
			c := startTrouble(t, testcluster.Options{Session: 6 * time.Second, LagMax: time.Minute})
			batch := testcluster.Batch("once")
			batch.SetProducer(7, 0, 0)
			holders := []*testcluster.Broker{c.Leader}
			if copied {
				holders = c.Brokers
			}
			holdConfirmations(c, copied)
			c.Dial(c.Leader).Send(testcluster.Produce("t/0", batch))
			for _, b := range holders {
				harness.Eventually(t, "the original is written", func() bool { return holds(c, b, "once") })
			}
			if a := c.Leader.Ask(testcluster.Produce("t/0 timeout=500ms", batch)); a.Outcome == testcluster.Acked {
				t.Errorf("the retry was answered %q before its original was committed", a.Line)
			}
			c.Leader.Kill()
			c.DropCut()
			c.Heal()
			c.AwaitFailover()
			c.Answers["once"] = c.Await("+OK", func() testcluster.Answer { return c.Follower.Ask(testcluster.Produce("t/0", batch)) })
			c.Verify()
		})
	}
}

// holdConfirmations keeps the followers from confirming the value "once". If copied is set, they still receive it.
func holdConfirmations(c *trouble.Cluster, copied bool) {
	for _, b := range c.Others(c.Leader) {
		if copied {
			c.CutAnswersAfter(c.Leader.ID, b.ID, "\x08once") // with its length, as in a record
		} else {
			c.Cut(c.Leader.ID, b.ID)
		}
	}
}

func holds(c *trouble.Cluster, b *testcluster.Broker, value string) bool {
	_, records := b.Copy("t", 0)
	return slices.ContainsFunc(records, func(r testcluster.Record) bool { return r.Value == value })
}

func TestTroubleISRChangeWhoseAnswerIsLost(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := startTrouble(t, testcluster.Options{Session: 20 * time.Second, PublishTimeout: 2 * time.Second})
		c.Cut(c.Leader.ID, c.Follower.ID)
		c.Publish(c.Leader)
		c.AwaitShrink()
		c.CutAnswersAfter(c.Leader.ID, testcluster.ZooKeeper, `"isr"`)
		c.Heal()
		c.Third.WaitFor("t", "the follower is in the stored ISR", func(p testcluster.Partition) bool { return len(p.ISR) == 3 })
		if !c.IsCut(testcluster.ZooKeeper, c.Leader.ID) {
			t.Fatal("the answer was not held back")
		}
		c.Cut(c.Leader.ID, c.Follower.ID)
		if a := c.Send(c.Leader, "all"); a.Outcome == testcluster.Acked {
			t.Errorf("the leader answered %q without a member of the stored ISR", a.Line)
		}
		c.DropCut()
		c.Verify()
	})
}

func TestTroubleZooKeeperOutageTreatsAllPublishesAsAcksAll(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := startTrouble(t, testcluster.Options{LagMax: 20 * time.Second, PublishTimeout: 2 * time.Second})
		c.Stores[0].Kill()
		<-time.After(2 * c.Options.Session)
		c.Await("+OK", func() testcluster.Answer { return c.Send(c.Leader, "1") })
		for _, b := range c.Brokers {
			c.Publish(b)
			b.ReadAll("t", 0)
		}
		c.Follower.Kill()
		for _, acks := range []string{"1", "all"} {
			if a := c.Send(c.Leader, acks); a.Outcome == testcluster.Acked {
				t.Errorf("the leader answered %q, although it cannot shrink the ISR", a.Line)
			}
		}
		c.Stores[0].Restart()
		c.Stores[0].WaitReady()
		c.Verify()
	})
}

func TestTroubleZooKeeperOutageKeepsSingleReplicaAvailable(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := startTrouble(t, testcluster.Options{})
		c.CreateTopic("single", "partitions=1 replicas=1 sync=never")
		owner := c.Broker(c.WaitInSync("single")[0].Leader)
		publish := func(acks string) {
			c.Await("+OK", func() testcluster.Answer {
				return owner.Ask(testcluster.Produce("single/0 acks="+acks, testcluster.Batch(acks)))
			})
		}
		publish("all")
		owner.Kill()
		owner.Start()
		publish("all")
		c.Stores[0].Kill()
		<-time.After(2 * c.Options.Session)
		publish("1")
		publish("all")
		if records := owner.ReadAll("single", 0); len(records) < 4 {
			t.Errorf("the partition has %v", records)
		}
	})
}
