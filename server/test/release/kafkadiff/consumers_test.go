package kafkadiff

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
)

type beatRequest = kmsg.ConsumerGroupHeartbeatRequest

func consumerOf(id string) *kafkaconn.Member {
	return &kafkaconn.Member{Group: "new", ID: id, Topics: []string{"a"}, Instance: new("pod-" + id), Assignor: new("range")}
}

// reconcile sends heartbeats until each member has its number of partitions, and compares the group. The servers count
// epochs differently.
func (s *script) reconcile(name string, shares map[*kafkaconn.Member]int) {
	s.Helper()
	describe := &kmsg.ConsumerGroupDescribeRequest{Version: 1, Groups: []string{"new", "unknown", "g"}}
	harness.Eventually(s.T, name, func() bool {
		isDone := true
		for m, share := range shares {
			m.Follow(s.conn.Ask(m.Heartbeat()))
			isDone = isDone && m.Partitions() == share
		}
		state := s.conn.Ask(describe).(*kmsg.ConsumerGroupDescribeResponse).Groups[0].State
		return isDone && (state == "Stable" || state == "Empty")
	})
	s.ask(name, describe, "Epoch", "AssignmentEpoch", "MemberEpoch")
	s.ask(name, &kmsg.ListGroupsRequest{Version: 5, TypesFilter: []string{"Consumer"}})
}

func heartbeat(s *script) {
	anna, berta := consumerOf("anna"), consumerOf("berta")
	s.ask("an unknown group", with(anna.Heartbeat(), func(r *beatRequest) { r.MemberEpoch = 1 }))
	s.reconcile("one consumer", map[*kafkaconn.Member]int{anna: 3})
	for name, change := range sorted(map[string]func(*beatRequest){
		"no group":               func(r *beatRequest) { r.Group = "" },
		"no member id":           func(r *beatRequest) { r.MemberID = "" },
		"no timeout":             func(r *beatRequest) { r.RebalanceTimeoutMillis = -1 },
		"no subscription":        func(r *beatRequest) { r.SubscribedTopicNames = nil },
		"a join with partitions": func(r *beatRequest) { r.Topics = anna.Owned },
		"an empty instance":      func(r *beatRequest) { r.InstanceID = new("") },
		"an instance in use":     func(r *beatRequest) { r.InstanceID = anna.Instance },
		"an unknown assignor":    func(r *beatRequest) { r.ServerAssignor = new("sticky") },
		"a bad expression":       func(r *beatRequest) { r.SubscribedTopicRegex = new("(") },
		"a bad epoch":            func(r *beatRequest) { r.MemberEpoch = -3 },
		"an unknown member":      func(r *beatRequest) { r.MemberEpoch = 1 },
		"a stranger leaves":      func(r *beatRequest) { r.MemberEpoch = -1 },
	}) {
		s.ask(name, with(berta.Heartbeat(), change))
	}
	for version := range int16(2) {
		s.ask("stable", in(version, anna.Heartbeat()), "MemberEpoch", "HeartbeatIntervalMillis")
	}
	earlier, later := *anna, *anna
	later.Epoch = 99
	s.ask("a later epoch", later.Heartbeat())
	for name, m := range sorted(map[string]*kafkaconn.Member{"a consumer": anna, "a later epoch": &later, "no consumer": {Group: "new", ID: "m", Epoch: 1}}) {
		s.ask(name, m.Commit("a", 0, 4))
		s.ask(name, m.Position("a", 0))
	}
	s.ask("beside consumers", commitOf("new", "", -1, position{"a", 0, 6}))
	s.ask("with consumers", &kmsg.DeleteGroupsRequest{Version: 2, Groups: []string{"new"}})
	s.deletePosition("of a consumer's topic", "new")

	s.reconcile("two consumers", map[*kafkaconn.Member]int{anna: 2, berta: 1})
	s.ask("an earlier epoch, and a kept partition", earlier.Commit("a", 0, 3))
	s.ask("an earlier epoch, and a lost partition", earlier.Commit("a", 2, 3))
	s.ask("another consumer's partition", anna.Commit("a", 2, 1))
	s.ask("an instance stops", berta.Leave())
	next := consumerOf("next")
	next.Instance = berta.Instance
	s.reconcile("the instance returns", map[*kafkaconn.Member]int{anna: 2, next: 1})
	s.ask("a replaced instance", berta.Heartbeat())
	s.ask("a consumer and a stranger",
		&kmsg.LeaveGroupRequest{Version: 5, Group: "new", Members: []kmsg.LeaveGroupRequestMember{{InstanceID: next.Instance}, {MemberID: "m"}}})
	anna.Topics = []string{}
	anna.Regex = new("[a]")
	s.reconcile("an expression", map[*kafkaconn.Member]int{anna: 3})
	s.ask("the last one leaves", with(anna.Leave(), func(r *beatRequest) { r.MemberEpoch = -1 }))
	s.reconcile("no consumer", nil)
	s.ask("after consumers", commitOf("new", "", -1, position{"a", 1, 6}))
	s.deletePosition("after consumers", "new")
	s.ask("after consumers", positionsOf("new"))
	s.ask("after consumers", &kmsg.DeleteGroupsRequest{Version: 2, Groups: []string{"new"}})
	s.ask("the server chooses the id", with(in(0, consumerOf("old").Heartbeat()), func(r *beatRequest) { r.MemberID = "" }),
		"MemberID", "MemberEpoch", "HeartbeatIntervalMillis", "Assignment")
}

func configureGroup(s *script) {
	const session = "consumer.session.timeout.ms"
	describe := kafkaconn.DescribeConfigs(kmsg.ConfigResourceTypeGroupConfig, "later", session)
	s.ask("a group's default", describe)
	for _, config := range []string{session + "=1", session + "=x", "other=1", session + "=50000"} {
		s.ask("a group's "+config, kafkaconn.ChangeGroupConfigs("later", kmsg.IncrementalAlterConfigOpSet, config))
	}
	harness.Eventually(s.T, "the group has its session", func() bool {
		return *s.conn.Ask(describe).(*kmsg.DescribeConfigsResponse).Resources[0].Configs[0].Value == "50000"
	})
	s.ask("a group's session", describe)
}
