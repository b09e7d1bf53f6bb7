package simtest

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/memstore"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestLeaderWithAFullDiskHandsOver(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := startTrouble(t, testcluster.Options{DiskBytes: 128 << 20})
		c.Padding = strings.Repeat(".", 200<<10)
		free := c.Leader.FillDisk(0)
		c.Await("-ERR STORAGE_FULL", func() testcluster.Answer { return c.Send(c.Leader, "all") })
		c.AwaitFailover()
		free()
		c.Verify()
	})
}

func TestLeaderCutFromItsFollowersHandsOver(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := startTrouble(t, testcluster.Options{})
		c.CutFromPeers(c.Leader)
		if a := c.Send(c.Leader, "all"); a.Outcome == testcluster.Acked {
			t.Errorf("the leader alone answered %q", a.Line)
		}
		c.AwaitFailover()
		c.Verify()
	})
}

// The leader writes up to eight groups ahead of its followers. Each request is large enough to fill a write group.
func TestTimedOutChainKeepsItsWrittenRecords(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := startTrouble(t, testcluster.Options{Session: 20 * time.Second, LagMax: time.Minute})
		before := len(c.Leader.ReadAll("t", 0))
		c.Follower.Pause()
		conn, written := c.Dial(c.Leader), 0
		const requests = 11
		for i := range requests {
			conn.Send(testcluster.Produce("t/0 chain=1 timeout=3s", testcluster.Batch(fmt.Sprint(i, strings.Repeat(".", 600<<10)))))
		}
		for i := range requests {
			switch a := conn.ReadAnswer(); {
			case strings.HasPrefix(a.Line, "-ERR TIMEOUT") && written == i:
				written++
			case !strings.HasPrefix(a.Line, "-ERR CHAIN_BROKEN"):
				t.Errorf("request %d: %q", i, a.Line)
			}
		}
		if n := len(c.Third.ReadAll("t", 0)); n != before || written < 2 || written > 8 {
			t.Errorf("%d records are written, and %d of them are visible", written, n-before)
		}
		c.Follower.Resume()
		if a := c.Leader.Ask(testcluster.Produce("t/0 timeout=30s", testcluster.Batch("last"))); a.Offset != int64(before+written) {
			t.Errorf("%q follows %d records and %d that have timed out", a.Line, before, written)
		}
	})
}

func TestHandoverKeepsTheOrderOfPipelinedRequests(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := startTrouble(t, testcluster.Options{Session: 10 * time.Second, PublishTimeout: 30 * time.Second})
		withID := func(value string) string {
			head := "NATS/1.0\r\nNats-Msg-Id: " + value + "\r\n\r\n"
			return fmt.Sprintf("HPUB t %d %d\r\n%s%s", len(head), len(head)+len(value), head, value)
		}
		chained := func(value string) string { return testcluster.Produce("t/0 chain=1", testcluster.Batch(value)) }
		for round := range 3 {
			leader := c.Broker(c.WaitInSync("t")[0].Leader)
			var stopped atomic.Bool
			var started, ended sync.WaitGroup
			for i, request := range []func(string) string{withID, withID, chained, chained} {
				conn := c.Dial(c.Others(leader)[i%2])
				started.Add(1)
				begun := sync.OnceFunc(started.Done)
				ended.Go(func() {
					defer begun()
					const window = 40
					for n, last := 0, int64(-1); !stopped.Load(); n++ {
						if conn.Send(request(fmt.Sprintf("%d-%d-%d", round, i, n))); n < window {
							continue
						}
						a := conn.ReadAnswer()
						if begun(); a.Outcome != testcluster.Acked || a.Offset <= last {
							t.Errorf("publisher %d: %q after offset %d", i, a.Line, last)
							return
						}
						last = a.Offset
					}
				})
			}
			started.Wait()
			leader.Stop()
			leader.Start()
			stopped.Store(true)
			ended.Wait()
		}
	})
}

// A standby would conclude from a lower start that its copy lacks records.
func TestFormerLeaderKeepsTheLogStartUntilItsSuccessorReports(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := startTrouble(t, testcluster.Options{})
		move := func(first, second *testcluster.Broker) {
			c.Dial(c.Third).Send(fmt.Sprintf("CLUSTER MOVE t/0 to=%d,%d,%d", first.ID, second.ID, c.Third.ID))
		}
		c.Follower.ReadAll("t", 0) // the first leader reports the start 0 to this broker
		move(c.Follower, c.Leader)
		c.Third.WaitFor("t", "the follower leads", func(p testcluster.Partition) bool { return p.Leader == c.Follower.ID })
		c.Must(c.Follower, "TOPIC TRIM t/0@1")
		feed := c.Dial(c.Follower)
		var number int64
		poll := func() {
			var changes backup.Changes
			scenario.Must(t, feed.Query(fmt.Sprintf("BACKUP CHANGES %d topics logs wait=1s", number), &changes))
			number = changes.Number
			for _, l := range changes.Logs {
				if l.Error != "" || l.Start != 1 {
					t.Errorf("the log starts at offset %d, want 1; error %q", l.Start, l.Error)
				}
			}
		}
		poll()

		move(c.Leader, c.Follower)
		for end := time.Now().Add(3 * time.Second); time.Now().Before(end); {
			poll()
		}

		if now, err := c.Follower.Partitions("t"); err != nil || now[0].Leader != c.Leader.ID {
			t.Errorf("the partition was not handed back: %+v, %v", now, err)
		}
	})
}

func TestUncleanElectionRefusesALeaderThatIsOnlySilent(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := startTrouble(t, testcluster.Options{Session: 20 * time.Second})
		c.Cut(c.Leader.ID, c.Follower.ID)
		c.Publish(c.Leader)
		c.AwaitShrink()
		c.Cut(c.Third.ID, c.Follower.ID)
		if a := c.Follower.Ask("CLUSTER ELECT t/0 unclean=true"); !strings.Contains(a.Line, "has a leader") {
			t.Errorf("the answer is %q", a.Line)
		}
		c.Verify()
	})
}

func TestIdlePartitionsReturnToTheirPreferredLeader(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := startTrouble(t, testcluster.Options{})
		c.CreateTopic("idle", "partitions=30 replicas=3")
		c.Leader.Kill()
		c.AwaitFailover()
		c.Leader.Start()
		c.WaitInSync("idle")
		c.Follower.WaitFor("idle", "the preferred replicas lead", func(p testcluster.Partition) bool { return p.Leader == p.Replicas[0] })
	})
}

func TestFailoverCompletesWhileTheAssignmentsCannotBeListed(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := startTrouble(t, testcluster.Options{})
		store := c.Stores[0].(*memstore.Backend)
		store.SetUnreadable(catalog.PartsPrefix)
		c.Leader.Kill()
		c.AwaitFailover()
		c.Publish(c.Third)
		if !strings.Contains(c.Follower.Log()+c.Third.Log(), "the assignments of partitions cannot be read") {
			t.Error("no broker has logged the failure")
		}
		store.SetUnreadable("")
		c.Verify()
	})
}

// The lease outlasts the wait for the handover, so the broker gets no assignments from the others either.
func TestPreferredLeaderThatMissesAssignmentsGetsNoHandover(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := startTrouble(t, testcluster.Options{Session: time.Minute})
		c.Leader.Stop()
		c.AwaitFailover()
		c.Leader.Start()
		c.WaitInSync("t")
		c.CutFromPeers(c.Leader)
		c.Publish(c.Follower)
		c.AwaitShrink()
		c.Leader.WaitFor("t", "it has left the ISR", func(p testcluster.Partition) bool { return len(p.ISR) == 2 })
		c.Cut(c.Leader.ID, testcluster.ZooKeeper)
		c.Rejoin(c.Leader.ID, c.Follower.ID, c.Third.ID)
		before := c.Follower.WaitFor("t", "it has joined the ISR", func(p testcluster.Partition) bool { return len(p.ISR) == 3 })[0]
		<-time.After(35 * time.Second)
		if now, err := c.Follower.Partitions("t"); err != nil || now[0].Epoch != before.Epoch {
			t.Fatalf("%+v has become %+v: %v", before, now, err)
		}
		c.Heal()
		c.Follower.WaitFor("t", "the preferred replica leads", func(p testcluster.Partition) bool { return p.Leader == c.Leader.ID })
	})
}
