package replication

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// trouble is a cluster with the partition t/0, and the answers to all publishes.
type trouble struct {
	*testcluster.Cluster
	t                       *testing.T
	leader, follower, third *testcluster.Broker // the roles at the start
	answers                 map[string]testcluster.Answer
	padding                 string // appended to each value
}

func startTrouble(t *testing.T, o testcluster.Options) *trouble {
	c := &trouble{Cluster: testcluster.Start(t, o), t: t, answers: map[string]testcluster.Answer{}}
	c.CreateTopic("t", "partitions=1 replicas=3 min.insync=2")
	c.publish(c.Brokers[0])
	c.leader = c.Broker(c.WaitInSync("t")[0].Leader)
	c.follower, c.third = c.Others(c.leader)[0], c.Others(c.leader)[1]
	return c
}

// send publishes a new value once.
func (c *trouble) send(b *testcluster.Broker, acks string) testcluster.Answer {
	value := fmt.Sprint("value-", len(c.answers), c.padding)
	c.answers[value] = b.Ask(testcluster.Produce("t/0 acks="+acks, testcluster.Batch(value)))
	return c.answers[value]
}

// await repeats a request until its answer has a prefix.
func (c *trouble) await(prefix string, ask func() testcluster.Answer) (a testcluster.Answer) {
	c.t.Helper()
	testcluster.Await(c.t, "an answer begins with "+prefix, func() error {
		if a = ask(); !strings.HasPrefix(a.Line, prefix) {
			return fmt.Errorf("the answer is %q", a.Line)
		}
		return nil
	})
	return a
}

// publish sends values until one is acknowledged.
func (c *trouble) publish(b *testcluster.Broker) {
	c.t.Helper()
	c.await("+OK", func() testcluster.Answer { return c.send(b, "all") })
}

func (c *trouble) awaitFailover() {
	c.t.Helper()
	c.follower.WaitFor("t", "another broker leads", func(p testcluster.Partition) bool { return p.Leader > 0 && p.Leader != c.leader.ID })
	c.publish(c.follower)
}

func (c *trouble) awaitShrink() {
	c.t.Helper()
	c.third.WaitFor("t", "the ISR has shrunk", func(p testcluster.Partition) bool { return len(p.ISR) == 2 })
}

// verify ends all faults. It checks that the copies become equal, and that every broker returns each acknowledged
// value at its offset, no refused value, and no value twice.
func (c *trouble) verify() {
	c.t.Helper()
	c.Heal()
	c.StartAll()
	c.publish(c.leader)
	c.WaitInSync("t")
	testcluster.Await(c.t, "the copies are equal", func() error { return c.CompareCopies("t", 0) })
	for _, b := range c.Brokers {
		offsets := map[string][]int64{}
		for _, r := range b.ReadAll("t", 0) {
			offsets[r.Value] = append(offsets[r.Value], r.Offset)
		}
		for value, a := range c.answers {
			at := offsets[value]
			if len(at) > 1 || a.Outcome == testcluster.Acked && !slices.Contains(at, a.Offset) || a.Outcome == testcluster.Refused && at != nil {
				c.t.Errorf("%.20q was answered %q, and broker %d has it at %v", value, a.Line, b.ID, at)
			}
		}
	}
}

func (c *trouble) dial(b *testcluster.Broker) *testcluster.Conn {
	c.t.Helper()
	conn, err := b.Dial()
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(conn.Close)
	return conn
}

func TestTroubleZombieLeaderAcknowledgesNothing(t *testing.T) {
	c := startTrouble(t, testcluster.Options{LagMax: 20 * time.Second, PublishTimeout: 2 * time.Second})
	c.Isolate(c.leader)
	c.awaitFailover()
	for _, acks := range []string{"all", "1"} {
		if a := c.send(c.leader, acks); a.Outcome == testcluster.Acked {
			t.Errorf("acks=%s: the former leader answered %q", acks, a.Line)
		}
	}
	if records, err := c.dial(c.leader).Get("t", 0, 0); err == nil {
		t.Errorf("the former leader returned a stale log: %v", records)
	}
	var info struct{ Partitions []struct{ Error string } }
	if err := c.leader.Query("TOPIC INFO t", &info); err != nil || info.Partitions[0].Error == "" {
		t.Errorf("the former leader described a stale log: %v, %v", info, err)
	}
	c.verify()
}

func TestTroubleLeaderPausedBeyondItsSessionRejoins(t *testing.T) {
	c := startTrouble(t, testcluster.Options{})
	conn := c.dial(c.leader)
	c.leader.Pause()
	c.awaitFailover()
	conn.Send(testcluster.Produce("t/0 acks=1", testcluster.Batch("during the pause")))
	c.leader.Resume()
	c.answers["during the pause"] = conn.ReadAnswer()
	c.verify()
}

func TestTroubleLinkCutOneWayShrinksTheISR(t *testing.T) {
	c := startTrouble(t, testcluster.Options{Session: 20 * time.Second})
	for _, way := range [][2]int{{c.leader.ID, c.follower.ID}, {c.follower.ID, c.leader.ID}} {
		c.CutOneWay(way[0], way[1])
		c.publish(c.leader)
		c.awaitShrink()
		c.verify()
	}
}

func TestTroubleLeaderCutFromZooKeeperIsReplaced(t *testing.T) {
	c := startTrouble(t, testcluster.Options{PublishTimeout: 2 * time.Second})
	c.Cut(c.leader.ID, testcluster.ZooKeeper)
	c.send(c.leader, "all")
	c.awaitFailover()
	c.send(c.leader, "1")
	c.publish(c.leader) // it gets the new leader from the other brokers, and forwards
	c.leader.ReadAll("t", 0)
	c.verify()
}

func TestTroubleWipedPreferredLeaderStartsFirst(t *testing.T) {
	c := startTrouble(t, testcluster.Options{PublishTimeout: 2 * time.Second})
	preferred := c.Broker(c.WaitInSync("t")[0].Replicas[0])
	testcluster.Kill(c.Brokers...)
	preferred.Wipe()
	c.ZooKeepers[0].WaitNoEphemerals() // otherwise a dead broker that is still registered may be elected
	preferred.Start()
	preferred.WaitFor("t", "no broker leads", func(p testcluster.Partition) bool { return p.Leader < 0 })
	if a := c.send(preferred, "1"); a.Outcome == testcluster.Acked {
		t.Errorf("the empty replica answered %q", a.Line)
	}
	c.verify()
}

func TestTroubleFollowerWithAFullDiskLeavesAndRejoins(t *testing.T) {
	c := startTrouble(t, testcluster.Options{DiskBytes: 32 << 20, Session: 20 * time.Second})
	free := c.follower.Disk.Fill(64 << 10)
	c.padding = strings.Repeat(".", 256<<10)
	harness.Eventually(t, "the follower's disk is full", func() bool {
		c.publish(c.leader)
		return strings.Contains(c.follower.Server.Stderr(), "disk is full")
	})
	c.awaitShrink()
	c.publish(c.follower)
	free()
	c.verify()
}

func TestTroubleRetryWhoseOriginalWaitsWhenTheLeaderDies(t *testing.T) {
	for name, copied := range map[string]bool{"original survives": true, "original is lost": false} {
		t.Run(name, func(t *testing.T) {
			c := startTrouble(t, testcluster.Options{Session: 6 * time.Second, LagMax: time.Minute})
			batch := testcluster.Batch("once")
			batch.SetProducer(7, 0, 0)
			holders := []*testcluster.Broker{c.leader}
			if copied {
				holders = c.Brokers
			}
			c.holdConfirmations(copied)
			c.dial(c.leader).Send(testcluster.Produce("t/0", batch))
			for _, b := range holders {
				harness.Eventually(t, "the original is written", func() bool { return c.holds(b, "once") })
			}
			if a := c.leader.Ask(testcluster.Produce("t/0 timeout=500ms", batch)); a.Outcome == testcluster.Acked {
				t.Errorf("the retry was answered %q before its original was committed", a.Line)
			}
			c.leader.Kill()
			c.DropCut()
			c.Heal()
			c.awaitFailover()
			c.answers["once"] = c.await("+OK", func() testcluster.Answer { return c.follower.Ask(testcluster.Produce("t/0", batch)) })
			c.verify()
		})
	}
}

// holdConfirmations keeps the followers from confirming the value "once". If copied is set, they still receive it.
func (c *trouble) holdConfirmations(copied bool) {
	for _, b := range c.Others(c.leader) {
		if copied {
			c.CutAnswersAfter(c.leader.ID, b.ID, "\x08once") // with its length, as in a record
		} else {
			c.Cut(c.leader.ID, b.ID)
		}
	}
}

func (c *trouble) holds(b *testcluster.Broker, value string) bool {
	_, records := b.Copy("t", 0)
	return slices.ContainsFunc(records, func(r testcluster.Record) bool { return r.Value == value })
}

func TestTroubleISRChangeWhoseAnswerIsLost(t *testing.T) {
	c := startTrouble(t, testcluster.Options{Session: 20 * time.Second, PublishTimeout: 2 * time.Second})
	c.Cut(c.leader.ID, c.follower.ID)
	c.publish(c.leader)
	c.awaitShrink()
	c.CutAnswersAfter(c.leader.ID, testcluster.ZooKeeper, `"isr"`)
	c.Heal()
	c.third.WaitFor("t", "the follower is in the stored ISR", func(p testcluster.Partition) bool { return len(p.ISR) == 3 })
	if !c.IsCut(testcluster.ZooKeeper, c.leader.ID) {
		t.Fatal("the answer was not held back")
	}
	c.Cut(c.leader.ID, c.follower.ID)
	if a := c.send(c.leader, "all"); a.Outcome == testcluster.Acked {
		t.Errorf("the leader answered %q without a member of the stored ISR", a.Line)
	}
	c.DropCut()
	c.verify()
}

func TestTroubleZooKeeperAwayKeepsAcksAllGoing(t *testing.T) {
	c := startTrouble(t, testcluster.Options{LagMax: 20 * time.Second, PublishTimeout: 2 * time.Second})
	c.ZooKeepers[0].Kill()
	<-time.After(2 * c.Options.Session)
	c.await("-ERR METADATA_UNAVAILABLE", func() testcluster.Answer { return c.send(c.leader, "1") })
	for _, b := range c.Brokers {
		c.publish(b)
		b.ReadAll("t", 0)
	}
	c.follower.Kill()
	if a := c.send(c.leader, "all"); a.Outcome == testcluster.Acked {
		t.Errorf("the leader answered %q, although it cannot shrink the ISR", a.Line)
	}
	c.ZooKeepers[0].Restart()
	c.ZooKeepers[0].WaitReady()
	c.verify()
}

func TestTroubleZooKeeperAwayKeepsASingleReplicaGoing(t *testing.T) {
	c := startTrouble(t, testcluster.Options{})
	c.CreateTopic("single", "partitions=1 replicas=1 sync=never")
	owner := c.Broker(c.WaitInSync("single")[0].Leader)
	publish := func(acks string) {
		c.await("+OK", func() testcluster.Answer {
			return owner.Ask(testcluster.Produce("single/0 acks="+acks, testcluster.Batch(acks)))
		})
	}
	publish("all")
	owner.Kill()
	owner.Start()
	publish("all")
	c.ZooKeepers[0].Kill()
	<-time.After(2 * c.Options.Session)
	publish("1")
	publish("all")
	if records := owner.ReadAll("single", 0); len(records) < 4 {
		t.Errorf("the partition has %v", records)
	}
}
