package backup

import (
	"reflect"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// backUpAcrossUncleanElection continues one backup while the new log is shorter than the lost one, and another when
// other records have the lost offsets.
func backUpAcrossUncleanElection(t *testing.T, c *testcluster.Cluster) {
	from, short, long := connect(t, c.URL()), t.TempDir(), t.TempDir()
	c.CreateTopic("u", "partitions=1 replicas=2 min.insync=1")
	p := c.WaitInSync("u")[0]
	leader, follower := c.Broker(p.Leader), c.Broker(p.Replicas[0]+p.Replicas[1]-p.Leader)
	from.run("trunkline pub u kept && trunkline group create reader && trunkline backup "+long, 0)
	c.WaitReplicated()
	follower.Stop()
	leader.WaitFor("u", "the leader is alone", func(p testcluster.Partition) bool { return len(p.ISR) == 1 })
	from.run("trunkline pub u lost && trunkline pub u gone && trunkline group seek reader u@latest && trunkline backup "+long+" && trunkline backup "+short, 0)
	lost := connect(t, leader.Address).read("u")
	leader.Stop()
	follower.Start()
	harness.Eventually(t, "the follower is elected", func() bool {
		follower.Ask("CLUSTER ELECT u/0 unclean=true")
		all, err := follower.Partitions("u")
		return err == nil && all[0].Leader == follower.ID
	})
	leader.Start()
	c.WaitInSync("u")
	c.WaitReplicated()
	from, to := connect(t, c.URL()), connect(t, harness.Start(t).Client)
	restored := func(args string, position int) {
		t.Helper()
		to.run("trunkline topic rm u --yes; trunkline group rm reader --yes; trunkline restore --topic u "+args, 0)
		lag, err := to.GroupLag(patient(t), "reader")
		if must(t, err); len(lag.Partitions) != 1 || int(lag.Partitions[0].Offset) != position {
			t.Errorf("after restore %s the group has %+v, want offset %d", args, lag.Partitions, position)
		}
	}
	from.run("trunkline backup "+short, 0, "u/0 has lost records since run 1")
	restored(short, 1)
	to.equals(from, "u")
	from.run("set -e; for v in news more most; do trunkline pub u $v; done; trunkline backup "+long, 0, "u/0 has lost records since run 2", "Copied 3 records")
	restored(long, 1)
	to.equals(from, "u")
	restored(long+" --run 2", 3)
	if got := to.read("u"); !reflect.DeepEqual(got, lost) {
		t.Errorf("the run before the election has %v, want %v", got, lost)
	}
}
