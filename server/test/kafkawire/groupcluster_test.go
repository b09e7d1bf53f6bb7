package kafkawire

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestGroupOutlivesItsCoordinatorWithoutRebalance(t *testing.T) {
	t.Parallel()
	cluster := startCluster(t)
	cluster.CreateTopic("orders", "partitions=1 replicas=3")
	var dead *testcluster.Broker
	fillTopic(t, cluster.Broker(1).Kafka, "orders", 1, 3)
	const group = "shop.billing"
	// at sends a request to the coordinator that a broker names, until it succeeds.
	at := func(asked *testcluster.Broker, r kmsg.Request) (runs *testcluster.Broker, res kmsg.Response) {
		testcluster.Await(t, kmsg.NameForKey(r.Key()), func() error {
			found := ask(t, asked.Kafka, &kmsg.FindCoordinatorRequest{Version: 3, CoordinatorKey: group}).(*kmsg.FindCoordinatorResponse)
			if found.ErrorCode != 0 || cluster.Broker(int(found.NodeID)) == dead {
				return fmt.Errorf("found %+v", found)
			}
			runs = cluster.Broker(int(found.NodeID))
			res = ask(t, runs.Kafka, r)
			return kerr.ErrorForCode(kafkaconn.Code(res))
		})
		return runs, res
	}
	at(cluster.Broker(1), commitRequest(group, 1, ""))
	cluster.WaitReplicated()
	_, res := at(cluster.Broker(1), joinRequest(group, ""))
	id, generation := res.(*kmsg.JoinGroupResponse).MemberID, res.(*kmsg.JoinGroupResponse).Generation
	sync := &kmsg.SyncGroupRequest{
		Version: 3, Group: group, MemberID: id, Generation: generation,
		GroupAssignment: []kmsg.SyncGroupRequestGroupAssignment{{MemberID: id, MemberAssignment: []byte("all")}},
	}
	at(cluster.Broker(1), sync)
	commit := commitRequest(group, 2, "")
	commit.MemberID, commit.Generation = id, generation
	dead, _ = at(cluster.Broker(1), commit)
	other := cluster.Others(dead)[0]
	expectCode(t, "fetch at another broker", ask(t, other.Kafka, &kmsg.OffsetFetchRequest{Version: 7, Group: group}), kerr.NotCoordinator)
	dead.Kill()

	at(other, &kmsg.HeartbeatRequest{Version: 4, Group: group, MemberID: id, Generation: generation})
	sync.GroupAssignment = nil
	if _, res = at(other, sync); string(res.(*kmsg.SyncGroupResponse).MemberAssignment) != "all" {
		t.Errorf("the assignment is %+v", res)
	}
	at(other, &kmsg.LeaveGroupRequest{Group: group, MemberID: id})
	c := newMember(t, other.Kafka, group)
	var got []*kgo.Record
	for ctx := patient(t); len(got) == 0; must(t, ctx.Err()) { // it reports errors while the dead broker is listed
		got = c.PollFetches(ctx).Records()
	}
	if got[0].Offset != 2 {
		t.Errorf("the group continues at %d", got[0].Offset)
	}
}
