package replication

import (
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
	"github.com/trunkline-mq/trunkline/server/test/harness/trouble"
)

func TestDeadLeaderAndControllerIsReplacedWithinItsSession(t *testing.T) {
	c := trouble.StartEarly(t, testcluster.Start)
	if controller := c.WaitConnected(); controller != c.Leader {
		t.Fatalf("broker %d is the controller, and %d leads", controller.ID, c.Leader.ID)
	}
	c.KillInSession(c.Leader)
	c.AwaitFailover()
	c.CheckRegistered(c.Leader)
	c.Verify()
}

func TestLeaderWithAFailedDiskResigns(t *testing.T) {
	c := startTrouble(t, testcluster.Options{DiskBytes: 128 << 20})
	c.Leader.Disk.AbortJournal()
	c.Await("-ERR STORAGE", func() testcluster.Answer { return c.Send(c.Leader, "all") })
	c.AwaitFailover()
	c.Publish(c.Leader) // it still forwards
	c.Leader.Kill()
	c.Leader.Disk.Remount()
	c.Verify()
}
