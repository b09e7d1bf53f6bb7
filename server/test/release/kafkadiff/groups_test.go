package kafkadiff

import (
	"reflect"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
)

type position struct {
	topic     string
	partition int32
	offset    int64
}

func commitOf(group, member string, generation int32, at position) *kmsg.OffsetCommitRequest {
	return &kmsg.OffsetCommitRequest{Version: 9, Group: group, MemberID: member,
		Generation: generation, RetentionTimeMillis: -1, Topics: []kmsg.OffsetCommitRequestTopic{
			{Topic: at.topic, Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Partition: at.partition, Offset: at.offset, Metadata: new("note")}}},
		}}
}

func positionsOf(group string, partitions ...int32) *kmsg.OffsetFetchRequest {
	r := &kmsg.OffsetFetchRequest{Version: 9, Group: group, Groups: []kmsg.OffsetFetchRequestGroup{{Group: group, MemberEpoch: -1}}}
	if partitions != nil {
		r.Topics = []kmsg.OffsetFetchRequestTopic{{Topic: "a", Partitions: partitions}}
		r.Groups[0].Topics = []kmsg.OffsetFetchRequestGroupTopic{{Topic: "a", Partitions: partitions}}
	}
	return r
}

func (s *script) deletePosition(name, group string) {
	s.ask(name, &kmsg.OffsetDeleteRequest{
		Group:  group,
		Topics: []kmsg.OffsetDeleteRequestTopic{{Topic: "a", Partitions: []kmsg.OffsetDeleteRequestTopicPartition{{}}}},
	})
}

func commit(s *script) {
	const g = "my.group/1 ü"
	s.await(&kmsg.FindCoordinatorRequest{CoordinatorKey: g})
	s.await(positionsOf(g, 0))
	for version := int16(0); version <= 4; version++ {
		s.ask("a group", &kmsg.FindCoordinatorRequest{Version: version, CoordinatorKey: g, CoordinatorKeys: []string{g, "other"}})
	}
	s.ask("an unknown group", positionsOf(g, 0))
	s.ask("all of an unknown group", positionsOf(g))
	s.ask("as a member of an unknown group", commitOf(g, "m", 3, position{"a", 0, 5}))
	for version := int16(2); version <= 9; version++ {
		s.ask("without membership", in(version, commitOf(g, "", -1, position{"a", 0, 20 - int64(version)})))
		s.ask("two partitions", in(version, positionsOf(g, 0, 1)))
	}
	s.ask("beyond the end", commitOf(g, "", -1, position{"a", 1, 999}))
	s.ask("an unknown topic", commitOf(g, "", -1, position{"b", 0, 1}))
	s.ask("an unknown partition", commitOf(g, "", -1, position{"a", 9, 1}))
	s.ask("long metadata", with(commitOf(g, "", -1, position{"a", 0, 1}), func(r *kmsg.OffsetCommitRequest) {
		r.Topics[0].Partitions[0].Metadata = new(strings.Repeat("m", 5000))
	}))
	s.ask("before the start", commitOf(g, "", -1, position{"a", 0, 1}))
	s.ask("all", positionsOf(g))
	s.ask("only positions", &kmsg.DescribeGroupsRequest{Version: 5, Groups: []string{g, "unknown"}})
	s.ask("all", &kmsg.ListGroupsRequest{Version: 5})
	s.deletePosition("one", g)
	s.deletePosition("of an unknown group", "unknown")
	s.ask("after a deletion", positionsOf(g))
	s.ask("two", &kmsg.DeleteGroupsRequest{Version: 2, Groups: []string{g, "unknown"}})
	s.ask("of a deleted group", positionsOf(g))
}

// subscription is the metadata of a consumer of the topic a.
var subscription = (&kmsg.ConsumerMemberMetadata{Topics: []string{"a"}}).AppendTo(nil)

func joinOf(group, member string, protocols ...string) *kmsg.JoinGroupRequest {
	r := &kmsg.JoinGroupRequest{
		Version: 9, Group: group, MemberID: member, SessionTimeoutMillis: 60_000,
		RebalanceTimeoutMillis: 60_000, ProtocolType: "consumer",
	}
	for _, name := range protocols {
		r.Protocols = append(r.Protocols, kmsg.JoinGroupRequestProtocol{Name: name, Metadata: subscription})
	}
	return r
}

// join sends a request whose answer has a new member id. That gets a name, which is the same for both servers.
func (s *script) join(name string, r *kmsg.JoinGroupRequest) string {
	res := s.conn.Ask(r).(*kmsg.JoinGroupResponse)
	s.names[res.MemberID] = name
	s.steps = append(s.steps, step{"JoinGroup: " + name, s.show(reflect.ValueOf(res), nil)})
	return res.MemberID
}

func join(s *script) {
	const g = "g"
	beat := func(name, member string, generation int32) {
		s.ask(name, &kmsg.HeartbeatRequest{Version: 4, Group: g, MemberID: member, Generation: generation})
	}
	syncOf := func(member string, generation int32, members ...string) *kmsg.SyncGroupRequest {
		r := &kmsg.SyncGroupRequest{Version: 5, Group: g, MemberID: member, Generation: generation, ProtocolType: new("consumer"), Protocol: new("range")}
		for i, id := range members {
			to := kmsg.ConsumerMemberAssignment{Topics: []kmsg.ConsumerMemberAssignmentTopic{{Topic: "a", Partitions: []int32{int32(i)}}}}
			r.GroupAssignment = append(r.GroupAssignment, kmsg.SyncGroupRequestGroupAssignment{MemberID: id, MemberAssignment: to.AppendTo(nil)})
		}
		return r
	}
	show := func(name string) {
		s.ask(name, &kmsg.DescribeGroupsRequest{Version: 5, Groups: []string{g}}, "ClientHost")
	}
	refuse := func(name string, r *kmsg.JoinGroupRequest) { s.ask(name, r, "MemberID", "Protocol") }
	beat("in an unknown group", "m", 1)
	refuse("an empty name", joinOf("", "", "range"))
	refuse("no protocol", joinOf(g, ""))
	refuse("a short session", with(joinOf(g, "", "range"), func(r *kmsg.JoinGroupRequest) { r.SessionTimeoutMillis = 1 }))
	refuse("an unknown member", joinOf(g, "m", "range"))
	anna := s.join("anna", joinOf(g, "", "range", "sticky"))
	s.ask("anna with her id", joinOf(g, anna, "range", "sticky"))
	beat("before the assignment", anna, 1)
	s.ask("before the assignment", commitOf(g, anna, 1, position{"a", 0, 5}))
	s.ask("another generation", syncOf(anna, 7))
	s.ask("the leader", syncOf(anna, 1, anna))
	show("stable")
	beat("stable", anna, 1)
	beat("an old generation", anna, 0)
	beat("an unknown member", "m", 1)
	s.ask("a member", commitOf(g, anna, 1, position{"a", 0, 5}))
	s.ask("an old generation", commitOf(g, anna, 0, position{"a", 0, 6}))
	s.ask("beside members", commitOf(g, "", -1, position{"a", 0, 6}))
	s.ask("with members", &kmsg.DeleteGroupsRequest{Version: 2, Groups: []string{g}})
	s.deletePosition("of a topic in use", g)
	refuse("no common protocol", joinOf(g, "", "other"))
	refuse("another type", with(joinOf(g, "", "range"), func(r *kmsg.JoinGroupRequest) { r.ProtocolType = "connect" }))

	berta, second := s.join("berta", joinOf(g, "", "range")), kafkaconn.Dial(s.T, s.address)
	second.Send(joinOf(g, berta, "range"))
	harness.Eventually(s.T, "the rebalance begins", func() bool {
		return kafkaconn.Code(s.conn.Ask(&kmsg.HeartbeatRequest{Version: 4, Group: g, MemberID: anna, Generation: 1})) == kerr.RebalanceInProgress.Code
	})
	s.ask("during a rebalance", commitOf(g, anna, 1, position{"a", 0, 7}))
	s.ask("during a rebalance", syncOf(anna, 1))
	s.ask("anna again", joinOf(g, anna, "range", "sticky"))
	s.receive(second, "berta with her id", joinOf(g, berta))
	second.Send(syncOf(berta, 2))
	s.ask("the leader of two", syncOf(anna, 2, anna, berta))
	s.receive(second, "the follower", syncOf(berta, 2))
	s.ask("a follower without a change", joinOf(g, berta, "range"))
	s.ask("stable ones", &kmsg.ListGroupsRequest{Version: 4, StatesFilter: []string{"Stable"}})
	s.ask("both and a stranger",
		&kmsg.LeaveGroupRequest{Version: 5, Group: g, Members: []kmsg.LeaveGroupRequestMember{{MemberID: anna}, {MemberID: berta}, {MemberID: "m"}}})
	s.ask("a stranger", &kmsg.LeaveGroupRequest{Group: g, MemberID: "m"})
	show("empty")
	s.ask("in the end", positionsOf(g))

	static := with(joinOf("static", "", "range"), func(r *kmsg.JoinGroupRequest) { r.InstanceID = new("pod-1") })
	first := s.join("an instance", static)
	s.ask("an instance", with(syncOf(first, 1, first), func(r *kmsg.SyncGroupRequest) { r.Group, r.InstanceID = static.Group, static.InstanceID }))
	next := s.join("its successor", static)
	for name, member := range sorted(map[string]string{"a replaced instance": first, "its successor": next}) {
		s.ask(name, &kmsg.HeartbeatRequest{Version: 4, Group: static.Group, MemberID: member, InstanceID: static.InstanceID, Generation: 1})
	}
	s.ask("its successor", with(syncOf(next, 1), func(r *kmsg.SyncGroupRequest) { r.Group, r.InstanceID = static.Group, static.InstanceID }))
	s.ask("by instance", &kmsg.LeaveGroupRequest{Version: 5, Group: static.Group, Members: []kmsg.LeaveGroupRequestMember{{InstanceID: static.InstanceID}}})
	s.join("in version 0", in(0, joinOf("old", "", "range")))
}
