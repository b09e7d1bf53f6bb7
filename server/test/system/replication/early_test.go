package replication

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// startEarly returns a cluster in which neither a session nor a lag ends soon enough to explain a change.
func startEarly(t *testing.T) *trouble {
	c := startTrouble(t, testcluster.Options{Session: 20 * time.Second, LagMax: 10 * time.Minute, PublishTimeout: 2 * time.Second})
	for _, b := range c.Brokers {
		testcluster.Await(t, "the cluster elects early", func() error {
			var info struct{ Level int }
			if err := b.Query("CLUSTER INFO", &info); err != nil || info.Level < broker.GrowthLevel {
				return fmt.Errorf("level %d, %v", info.Level, err)
			}
			return nil
		})
	}
	return c
}

// killInSession kills a broker and leaves its session open. Without the cut, its metadata plugin could close the session
// in the moment that it outlives the broker.
func (c *trouble) killInSession(b *testcluster.Broker) {
	c.Cut(b.ID, testcluster.ZooKeeper)
	b.Kill()
}

// checkRegistered fails the test if the session of a broker has ended.
func (c *trouble) checkRegistered(b *testcluster.Broker) {
	c.t.Helper()
	for _, other := range c.Others(b) {
		if strings.Contains(other.Server.Stderr(), "broker has left") {
			c.t.Errorf("broker %d has waited for the end of a session", other.ID)
		}
	}
}

func TestDeadLeaderAndControllerIsReplacedWithinItsSession(t *testing.T) {
	c := startEarly(t)
	if controller := c.WaitConnected(); controller != c.leader {
		t.Fatalf("broker %d is the controller, and %d leads", controller.ID, c.leader.ID)
	}
	c.killInSession(c.leader)
	c.awaitFailover()
	c.checkRegistered(c.leader)
	c.verify()
}

func TestDeadFollowerIsDroppedWithinItsSession(t *testing.T) {
	c := startEarly(t)
	c.killInSession(c.follower)
	c.publish(c.third)
	c.checkRegistered(c.follower)
	// The ISR keeps min.insync entries, and the metadata store confirms reads in place of the followers.
	c.third.Kill()
	if a := c.send(c.leader, "all"); a.Outcome == testcluster.Acked {
		t.Errorf("the leader alone answered %q", a.Line)
	}
	c.leader.ReadAll("t", 0)
	c.verify()
}

func TestLeaderWhosePortRefusesBecomesAFollower(t *testing.T) {
	c := startEarly(t)
	conn := c.dial(c.leader)
	c.Refuse(c.leader.ID, c.follower.ID, c.third.ID)
	c.awaitFailover()
	elected := c.follower.WaitFor("t", "it is in sync again", func(p testcluster.Partition) bool { return slices.Contains(p.ISR, c.leader.ID) })[0]
	conn.Send(testcluster.Produce("t/0", testcluster.Batch("forwarded")))
	if a := conn.ReadAnswer(); a.Outcome != testcluster.Acked {
		t.Errorf("the former leader answered %q", a.Line)
	}
	c.checkRegistered(c.leader)
	c.verify()
	if now := c.WaitInSync("t")[0]; now.Epoch != elected.Epoch {
		t.Errorf("the partition was %+v, and is %+v", elected, now)
	}
}

func TestLeaderReplacedWithinItsLeaseGivesNoOldAnswer(t *testing.T) {
	c := startEarly(t)
	if a := c.leader.Ask("GROUP CREATE g"); a.Outcome != testcluster.Acked {
		t.Fatal(a.Line)
	}
	c.WaitReplicated()
	conn := c.dial(c.leader)
	c.Cut(c.leader.ID, testcluster.ZooKeeper)
	c.Refuse(c.leader.ID, c.follower.ID, c.third.ID)
	c.awaitFailover()
	end := len(c.follower.ReadAll("t", 0))
	c.await("DATA", func() testcluster.Answer { return c.follower.Ask("GROUP SEEK g t/0@1") })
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
	c.verify()
}
