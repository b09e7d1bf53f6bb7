package simtest

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
	"github.com/trunkline-mq/trunkline/server/test/harness/trouble"
)

func TestDeadLeaderAndControllerIsReplacedWithinItsSession(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := trouble.StartEarly(t, sim.Start)
		if controller := c.WaitConnected(); controller != c.Leader {
			t.Fatalf("broker %d is the controller, and %d leads", controller.ID, c.Leader.ID)
		}
		c.KillInSession(c.Leader)
		c.AwaitFailover()
		c.CheckRegistered(c.Leader)
		c.Verify()
	})
}

func TestDeadFollowerIsDroppedWithinItsSession(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := trouble.StartEarly(t, sim.Start)
		c.KillInSession(c.Follower)
		c.Publish(c.Third)
		c.CheckRegistered(c.Follower)
		// The ISR keeps min.insync entries, and the metadata store confirms reads in place of the followers.
		c.Third.Kill()
		if a := c.Send(c.Leader, "all"); a.Outcome == testcluster.Acked {
			t.Errorf("the leader alone answered %q", a.Line)
		}
		c.Leader.ReadAll("t", 0)
		c.Verify()
	})
}

func TestLeaderWhosePortRefusesBecomesAFollower(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := trouble.StartEarly(t, sim.Start)
		conn := c.Dial(c.Leader)
		c.Refuse(c.Leader.ID, c.Follower.ID, c.Third.ID)
		c.AwaitFailover()
		elected := c.Follower.WaitFor("t", "it is in sync again", func(p testcluster.Partition) bool { return slices.Contains(p.ISR, c.Leader.ID) })[0]
		conn.Send(testcluster.Produce("t/0", testcluster.Batch("forwarded")))
		if a := conn.ReadAnswer(); a.Outcome != testcluster.Acked {
			t.Errorf("the former leader answered %q", a.Line)
		}
		c.CheckRegistered(c.Leader)
		c.Verify()
		if now := c.WaitInSync("t")[0]; now.Epoch != elected.Epoch {
			t.Errorf("the partition was %+v, and is %+v", elected, now)
		}
	})
}

func TestLeaderReplacedWithinItsLeaseGivesNoStaleAnswer(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := trouble.StartEarly(t, sim.Start)
		if a := c.Leader.Ask("GROUP CREATE g"); a.Outcome != testcluster.Acked {
			t.Fatal(a.Line)
		}
		c.WaitReplicated()
		conn := c.Dial(c.Leader)
		c.Cut(c.Leader.ID, testcluster.ZooKeeper)
		c.Refuse(c.Leader.ID, c.Follower.ID, c.Third.ID)
		c.AwaitFailover()
		end := len(c.Follower.ReadAll("t", 0))
		c.Await("DATA", func() testcluster.Answer { return c.Follower.Ask("GROUP SEEK g t/0@1") })
		var positions any
		if err := conn.Query("COMMITTED g", &positions); err == nil && !strings.Contains(fmt.Sprint(positions), "offset:1") {
			t.Errorf("the former coordinator returned %v", positions)
		}

		head := fmt.Sprintf("NATS/1.0\r\nNats-Expected-Last-Sequence: %d\r\n\r\n", end)
		conn.Send(fmt.Sprintf("HPUB t %d %[1]d\r\n%s", len(head), head))
		if a := conn.ReadAnswer(); strings.Contains(a.Line, "sequence") {
			t.Errorf("a right expectation was answered %q", a.Line)
		}
		if records, err := conn.Get("t", 0, 0); err == nil && len(records) < end {
			t.Errorf("the former leader returned %d of %d records", len(records), end)
		}
		c.Verify()
	})
}
