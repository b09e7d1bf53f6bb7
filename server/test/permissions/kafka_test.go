package permissions

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
)

func init() { scenarios["kafka"] = tryKafka }

// kafkaRow is a request of Kafka's protocol. A user with all of its rules is not refused, and one that lacks any of
// them is. Without rules, a login is enough.
type kafkaRow struct {
	request  kmsg.Request
	rules    []string
	before   string // a command of root before each attempt; it may fail
	isAdmins bool   // no rule is enough
}

// kafkaRows returns the rows of all requests. The topic kw exists.
func kafkaRows() []kafkaRow {
	stale := &kafkaconn.Transaction{ID: "kw-1", ProducerID: 1}
	return []kafkaRow{
		{request: kafkaconn.Metadata("kw", false), rules: []string{"describe topic:kw"}},
		{request: kafkaconn.Metadata("kw-new", true), rules: []string{"create topic:kw-new"}},
		{request: kafkaconn.Produce("kw", 0, kafkaconn.Batch("x")), rules: []string{"produce topic:kw"}},
		{request: kafkaconn.Fetch("kw", 0, 0), rules: []string{"consume topic:kw"}},
		{request: kafkaconn.ListOffsets("kw", 0, -1), rules: []string{"describe topic:kw"}},
		{request: kafkaconn.EndOfEpoch("kw", 0, 0), rules: []string{"describe topic:kw"}},
		{request: &kmsg.InitProducerIDRequest{Version: 4}},
		{request: &kmsg.DescribeClusterRequest{Version: 0}},

		// Users, their rules, and moves.
		{request: kafkaconn.CreateACLs("kw@acl ALLOW READ TOPIC LITERAL kw"), isAdmins: true},
		{request: kafkaconn.DescribeACLs(kafkaconn.AllACLs), rules: []string{"describe cluster"}},
		{request: kafkaconn.SetQuota("user", "kw@acl", "producer_byte_rate", 1e6), isAdmins: true},
		{request: kafkaconn.DeleteACLs("kw@acl ANY ANY ANY ANY ANY"), isAdmins: true},
		{request: kafkaconn.SetPassword("kw@acl", "x", 4096), isAdmins: true},
		{request: kafkaconn.DescribePasswords(), isAdmins: true},
		{request: &kmsg.DescribeClientQuotasRequest{Version: 1}, isAdmins: true},
		{request: new(kmsg.ListPartitionReassignmentsRequest), rules: []string{"describe cluster"}},
		{request: kafkaconn.Reassign("kw", nil), rules: []string{"alter cluster"}},
		{request: kafkaconn.Reassign("kw", []int32{1, 9}), rules: []string{"kafka:alter cluster"}},
		{request: kafkaconn.AlterLogDir("kw", 0, "/logs"), rules: []string{"alter cluster"}},
		{request: kafkaconn.AlterLogDir("kw", 0, "/logs"), rules: []string{"kafka:alter cluster"}},
		{request: &kmsg.ListConfigResourcesRequest{Version: 1}, rules: []string{"describe cluster"}},
		{request: kafkaconn.CreateTopic("kw-app-log", 1, 1), rules: []string{"create topic:kw-app->"}},
		{request: kafkaconn.CreatePartitions("kw-app-log", 2), rules: []string{"kafka:alter topic:kw-app>"}},
		{request: kafkaconn.AlterConfigs("kw-app-log", "segment.ms=60000"), rules: []string{"kafka:alter-configs topic:kw-app>"}},

		// Topics and their configurations.
		{request: kafkaconn.CreateTopic("kw-made", 1, 1), rules: []string{"create topic:kw-made"}},
		{request: kafkaconn.CreatePartitions("kw-made", 2), rules: []string{"alter topic:kw-made"}},
		{request: kafkaconn.DescribeConfigs(kmsg.ConfigResourceTypeTopic, "kw-made"), rules: []string{"describe topic:kw-made"}},
		{request: kafkaconn.DescribeConfigs(kmsg.ConfigResourceTypeBroker, "1"), rules: []string{"describe cluster"}},
		{request: kafkaconn.AlterConfigs("kw-made", "segment.ms=60000"), rules: []string{"alter topic:kw-made"}},
		{request: kafkaconn.ChangeConfigs("kw-made", kmsg.IncrementalAlterConfigOpSet, "retention.ms=-1"), rules: []string{"alter topic:kw-made"}},
		{request: kafkaconn.AlterConfigs("kw-made"), rules: []string{"alter topic:kw-made", "delete topic:kw-made"},
			before: "TOPIC ALTER kw-made retention.time=-1"},
		{request: kafkaconn.ChangeConfigs("kw-made", kmsg.IncrementalAlterConfigOpAppend, "cleanup.policy=compact"),
			rules: []string{"alter topic:kw-made", "delete topic:kw-made"}},
		{request: kafkaconn.DeleteRecords("kw-made", 0, -1), rules: []string{"delete topic:kw-made"}},
		{request: kafkaconn.DeleteTopics("kw-made"), rules: []string{"delete topic:kw-made"}},
		{request: kafkaconn.CreateAssigned("kw-placed", []int32{1}), rules: []string{"create topic:kw-placed"}},
		{request: kafkaconn.CreatePartitions("kw-placed", 2, 1), rules: []string{"alter topic:kw-placed"}},
		{request: kafkaconn.CreateTopic(".kw..made", 1, 1), rules: []string{"create topic:.kw..made"}},
		{request: &kmsg.DescribeLogDirsRequest{Version: 4}, rules: []string{"describe cluster"}},

		// Groups.
		{request: &kmsg.FindCoordinatorRequest{Version: 3, CoordinatorKey: "kw.g"}, rules: []string{"describe group:kw.g"}},
		{request: &kmsg.JoinGroupRequest{Version: 9, Group: "kw.g"}, rules: []string{"consume group:kw.g"}},
		{request: &kmsg.JoinGroupRequest{Version: 9, Group: "kw:q"}, rules: []string{"consume group:kw:q",
			"consume topic:kw"}, before: "GROUP CREATE kw:q ack=none"},
		{request: &kmsg.JoinGroupRequest{Version: 9, Group: "kw:prod"}, rules: []string{"consume group:kw:prod"}},
		{request: &kmsg.SyncGroupRequest{Version: 4, Group: "kw.g"}, rules: []string{"consume group:kw.g"}},
		{request: &kmsg.HeartbeatRequest{Version: 4, Group: "kw g"}, rules: []string{"consume group:kw%20g"}},
		{request: &kmsg.LeaveGroupRequest{Version: 5, Group: "kw.g"}, rules: []string{"consume group:kw.g"}},
		{request: &kmsg.OffsetCommitRequest{Version: 9, Group: "kw.g", Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{
			{Topic: "kw", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{}}},
		}}, rules: []string{"consume group:kw.g", "consume topic:kw"}},
		{request: &kmsg.OffsetFetchRequest{Version: 7, Group: "kw.g", Topics: []kmsg.OffsetFetchRequestTopic{{Topic: "kw", Partitions: []int32{0}}}},
			rules: []string{"describe group:kw.g", "describe topic:kw"}},
		{request: &kmsg.OffsetDeleteRequest{Group: "kw.g", Topics: []kmsg.OffsetDeleteRequestTopic{
			{Topic: "kw", Partitions: []kmsg.OffsetDeleteRequestTopicPartition{{}}},
		}}, rules: []string{"alter group:kw.g", "consume topic:kw"}},
		{request: &kmsg.DescribeGroupsRequest{Version: 5, Groups: []string{"kw.g"}}, rules: []string{"describe group:kw.g"}},
		{request: (&kafkaconn.Member{Group: "kw.new", ID: "m", Epoch: 1}).Heartbeat(), rules: []string{"consume group:kw.new"}},
		{request: (&kafkaconn.Member{Group: "kw.new", ID: "m", Topics: []string{"kw"}}).Heartbeat(),
			rules: []string{"consume group:kw.new", "describe topic:kw"}},
		{request: kafkaconn.ChangeGroupConfigs("kw.set", kmsg.IncrementalAlterConfigOpSet, "consumer.session.timeout.ms=50000"),
			rules: []string{"kafka:alter-configs group:kw.set"}},
		{request: kafkaconn.DescribeConfigs(kmsg.ConfigResourceTypeGroupConfig, "kw.set"), rules: []string{"describe group:kw.set"}},
		{request: &kmsg.ConsumerGroupDescribeRequest{Groups: []string{"kw.new"}}, rules: []string{"describe group:kw.new"}},
		{request: &kmsg.ListGroupsRequest{Version: 5}},
		{request: &kmsg.DeleteGroupsRequest{Version: 2, Groups: []string{"kw.g"}}, rules: []string{"delete group:kw.g"}},

		// Transactions.
		{request: &kmsg.FindCoordinatorRequest{Version: 3, CoordinatorType: 1, CoordinatorKey: "kw-1"}, rules: []string{"describe transaction:kw-1"}},
		{request: stale.Init(time.Minute), rules: []string{"produce transaction:kw->"}},
		{request: stale.AddPartition("kw", 0), rules: []string{"produce transaction:kw-1", "produce topic:kw"}},
		{request: stale.Produce("kw", 0, "x"), rules: []string{"produce transaction:kw-1", "produce topic:kw"}},
		{request: stale.AddGroup("kw.g"), rules: []string{"produce transaction:kw-1", "consume group:kw.g"}},
		{request: stale.CommitOffset("kw.g", "kw", 0), rules: []string{"produce transaction:kw-1", "consume group:kw.g"}},
		{request: stale.End(true), rules: []string{"produce transaction:kw-1"}},
		{request: &kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{"kw-1"}}, rules: []string{"describe transaction:kw-1"}},
		{request: kmsg.NewPtrListTransactionsRequest()},
		{request: &kmsg.DescribeProducersRequest{Topics: []kmsg.DescribeProducersRequestTopic{{Topic: "kw", Partitions: []int32{0}}}},
			rules: []string{"consume topic:kw"}},
	}
}

// shareRows returns the rows of share groups. tryShareSessions has the permissions on the topics of a session.
func shareRows() []kafkaRow {
	return []kafkaRow{
		{request: (&kafkaconn.Worker{Group: "kw.share", ID: "m", Topics: []string{"kw"}}).Heartbeat(),
			rules: []string{"consume group:kw.share", "describe topic:kw"}},
		{request: (&kafkaconn.Worker{Group: "kw:share", ID: "m", Topics: []string{"kw"}}).Leave(),
			rules: []string{"consume group:kw:share", "consume topic:kw"}},
		{request: (&kafkaconn.Worker{Group: "kw.share", ID: "m"}).Fetch(1, 0), rules: []string{"consume group:kw.share"}},
		{request: (&kafkaconn.Worker{Group: "kw:share", ID: "m"}).Acknowledge(), rules: []string{"consume group:kw:share", "consume topic:kw"}},
		{request: &kmsg.ShareGroupDescribeRequest{Version: 1, GroupIDs: []string{"kw.share"}}, rules: []string{"describe group:kw.share"}},
		{request: &kmsg.DescribeShareGroupOffsetsRequest{Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{
			{GroupID: "kw.share", Topics: []kmsg.DescribeShareGroupOffsetsRequestGroupTopic{{Topic: "kw", Partitions: []int32{0}}}},
		}}, rules: []string{"describe group:kw.share", "describe topic:kw"}},
		{request: &kmsg.AlterShareGroupOffsetsRequest{GroupID: "kw.idle", Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{
			{Topic: "kw", Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{}}},
		}}, rules: []string{"consume group:kw.idle", "consume topic:kw"}},
		{request: &kmsg.DeleteShareGroupOffsetsRequest{GroupID: "kw.idle", Topics: []kmsg.DeleteShareGroupOffsetsRequestTopic{{Topic: "kw"}}},
			rules: []string{"alter group:kw.idle", "consume topic:kw"}},
		{request: kafkaconn.ChangeGroupConfigs("kw:set", kmsg.IncrementalAlterConfigOpSet, "errors.deadletterqueue.topic.name=kw-failed"),
			rules: []string{"kafka:alter-configs group:kw:set", "consume topic:kw", "produce topic:kw-failed", "create topic:kw-failed"}},
	}
}

func (w *world) dialKafka(b *broker, u user) *kafkaconn.Conn {
	c := kafkaconn.New(w.T, w.connect(b.Kafka))
	if code := c.LogIn(u.name, u.token); code != 0 {
		w.Fatalf("%s cannot log in: %v", u.name, kerr.ErrorForCode(code))
	}
	return c
}

// isRefusedAtKafka reports whether some broker refuses a request for lack of a permission. The others may not lead.
func (w *world) isRefusedAtKafka(u user, row kafkaRow) (refused bool) {
	for _, b := range w.brokers {
		if row.before != "" {
			w.askAt(b, w.root, row.before)
		}
		c := w.dialKafka(b, u)
		switch kafkaconn.Code(c.Ask(row.request)) {
		case kerr.TopicAuthorizationFailed.Code, kerr.GroupAuthorizationFailed.Code, kerr.ClusterAuthorizationFailed.Code,
			kerr.TransactionalIDAuthorizationFailed.Code:
			refused = true
		}
		_ = c.Close()
	}
	return refused
}

func tryKafka(w *world) {
	w.do("TOPIC CREATE kw")
	covered := map[kmsg.Key]bool{kmsg.ApiVersions: true, kmsg.SASLHandshake: true, kmsg.SASLAuthenticate: true} // they precede the login
	for _, row := range slices.Concat(kafkaRows(), shareRows()) {
		key := kmsg.Key(row.request.Key())
		covered[key] = true
		stranger := kafkaconn.New(w.T, w.connect(w.at.Kafka))
		stranger.Send(row.request)
		stranger.AwaitEnd()
		if row.isAdmins {
			if !w.isRefusedAtKafka(w.with("alter,kafka:all cluster"), row) || w.isRefusedAtKafka(w.root, row) {
				w.Errorf("%s is not for administrators only", key.Name())
			}
			continue
		}
		for i, rule := range row.rules {
			others := append(slices.Delete(slices.Clone(row.rules), i, i+1), "produce topic:kw-other")
			if action, on, _ := strings.Cut(rule, " "); action != "describe" && len(row.rules) == 1 {
				others = append(others, "describe "+on)
			}
			if !w.isRefusedAtKafka(w.with(others...), row) {
				w.Errorf("%s is allowed without %q", key.Name(), rule)
			}
		}
		if w.isRefusedAtKafka(w.with(row.rules...), row) {
			w.Errorf("%s is refused with %q", key.Name(), row.rules)
		}
	}
	for _, api := range kafkaconn.New(w.T, w.connect(w.at.Kafka)).Ask(kmsg.NewPtrApiVersionsRequest()).(*kmsg.ApiVersionsResponse).ApiKeys {
		if !covered[kmsg.Key(api.ApiKey)] {
			w.Errorf("%s has no row", kmsg.NameForKey(api.ApiKey))
		}
	}
	all := w.dialKafka(w.at, w.with("consume topic:kw")).Ask(&kmsg.MetadataRequest{Version: 12}).(*kmsg.MetadataResponse).Topics
	if len(all) != 1 || *all[0].Topic != "kw" {
		w.Errorf("a user with one topic sees %+v", all)
	}
	exceedACLs(w)
	revokeAtKafka(w)
	revokeKafkaMember(w)
	followRulesWithRegex(w)
	tryShareSessions(w)
}

// tryShareSessions changes the rules of a share consumer, and of the owner of its dead letters.
func tryShareSessions(w *world) {
	w.do("TOPIC CREATE kw-jobs")
	w.do("SEND kw-jobs first")
	u := w.add("kw-worker", "consume group:kw-jobs", "consume topic:kw-jobs")
	owner := w.add("kw-owner", "create group:kw-jobs", "produce,create topic:kw-rejected")
	w.allowed(owner, "+OK", "GROUP CREATE kw-jobs share=records ack=explicit dead_letter=kw-rejected")
	m := &kafkaconn.Worker{Group: "kw-jobs", ID: "m", Topics: []string{"kw-jobs"}}
	harness.Eventually(w.T, "the member has joined", func() bool {
		return slices.ContainsFunc(w.brokers, func(b *broker) bool { return m.Follow(w.dialKafka(b, u).Ask(m.Heartbeat())) == "" })
	})
	leader, _ := strconv.Atoi(w.field(w.do("TOPIC INFO kw-jobs"), "leader"))
	c := w.dialKafka(w.brokers[leader-1], u)
	harness.Eventually(w.T, "the member has the record", func() bool { return m.Follow(c.Ask(m.Fetch(1, time.Second))) == "0#1" })
	w.acl("DELETE", u, "consume topic:kw-jobs")
	w.do("SEND kw-jobs second")
	for _, r := range []func() kmsg.Request{
		func() kmsg.Request { return m.Acknowledge(kafkaconn.Accept(0)) },
		func() kmsg.Request { return m.Fetch(1, time.Second) },
	} {
		if got := m.Follow(c.Ask(r())); got != "TOPIC_AUTHORIZATION_FAILED" {
			w.Errorf("without the permission on the topic, the member gets %q", got)
		}
	}
	w.acl("ADD", u, "consume topic:kw-jobs")
	harness.Eventually(w.T, "the member has the record again", func() bool { return m.Follow(c.Ask(m.Fetch(1, time.Second))) == "0#1" })
	c.Send(m.Acknowledge(kafkaconn.Reject(0)))
	harness.Eventually(w.T, "the dead letter waits for its owner's permission", func() bool {
		return strings.Contains(w.do("GROUP INFO kw-jobs"), "user kw-owner lacks the permission consume on topic")
	})
	w.acl("ADD", owner, "consume topic:kw-jobs")
	harness.Eventually(w.T, "the dead letter is stored", func() bool { return w.field(w.do("GROUP INFO kw-jobs"), "given_up") == "1" })
	w.acl("DELETE", u, "consume group:kw-jobs")
	harness.Eventually(w.T, "the member is expelled", func() bool { return w.field(w.do("GROUP INFO kw-jobs"), "members") == "0" })
}

// exceedACLs tries what our nearest actions permit beyond Kafka's operations, and the reverse.
func exceedACLs(w *world) {
	u := w.with("kafka:read,kafka:alter topic:kw", "kafka:delete group:kw>", "kafka:all cluster")
	for _, command := range []string{
		"TOPIC ALTER kw replicas=1", "GROUP DELETE kw.g force=true",
		"CLUSTER CLIENTS", "CLUSTER REBALANCE", api("STREAM.INFO.kw", ""),
	} {
		w.refused(u, "lacks the permission", command)
	}
	w.refused(w.with("kafka:all topic:kw", "kafka:describe topic:kw deny=true"), "a rule denies it", "TOPIC DELETE kw", api("STREAM.DELETE.kw", ""))
	w.lacks(w.allowed(u, `"kw"`, "TOPIC INFO kw", "TOPIC LIST", "METADATA kw", api("STREAM.LIST", "")), "retention")
	if len(w.brokers) > 1 && !w.isRefusedAtKafka(w.with("alter cluster"), kafkaRow{request: kafkaconn.Reassign("kw", []int32{1, 2})}) {
		w.Error("alter on the cluster changes the number of a topic's replicas")
	}
}

// revokeAtKafka ends a waiting Fetch by a changed rule, and the connection by the removal of its user.
func revokeAtKafka(w *world) {
	w.do("TOPIC CREATE kw-revoked")
	u := w.add("kw-revoked", "consume topic:kw-revoked")
	leader, _ := strconv.Atoi(w.field(w.do("TOPIC INFO kw-revoked"), "leader"))
	c, r := w.dialKafka(w.brokers[leader-1], u), kafkaconn.Fetch("kw-revoked", 0, 0)
	harness.Eventually(w.T, "the leader serves", func() bool { return kafkaconn.Code(c.Ask(r)) == 0 })
	r.MaxWaitMillis = 60_000
	c.Send(r)
	w.acl("DELETE", u, "consume topic:kw-revoked")
	if res, err := c.Receive(); err != nil || kafkaconn.Code(res) != kerr.TopicAuthorizationFailed.Code {
		w.Errorf("the poll has ended with %+v, %v", res, err)
	}
	w.do("USER DELETE kw-revoked")
	c.AwaitEnd()
}

// followRulesWithRegex changes the rules of a member with the consumer protocol.
func followRulesWithRegex(w *world) {
	w.do("TOPIC CREATE kw-regex partitions=2")
	u := w.add("kw-regex", "consume group:kw-regex", "consume topic:kw", "describe topic:kw-regex")
	m := &kafkaconn.Member{Group: "kw-regex", ID: "m", Regex: new("kw.*")}
	await := func(partitions int) {
		harness.Eventually(w.T, "the member has "+strconv.Itoa(partitions)+" partitions", func() bool {
			for _, b := range w.brokers {
				c := w.dialKafka(b, u)
				m.Follow(c.Ask(m.Heartbeat()))
				_ = c.Close()
			}
			return m.Partitions() == partitions
		})
	}
	await(1)
	w.acl("ADD", u, "consume topic:kw-regex")
	await(3)
	w.acl("DELETE", u, "consume topic:kw")
	await(2)
	for _, b := range w.brokers {
		res := w.dialKafka(b, w.with("describe group:kw-regex")).Ask(&kmsg.ConsumerGroupDescribeRequest{Groups: []string{m.Group}})
		for _, shown := range res.(*kmsg.ConsumerGroupDescribeResponse).Groups[0].Members {
			if len(shown.Assignment.TopicPartitions)+len(shown.TargetAssignment.TopicPartitions) > 0 {
				w.Errorf("a user without topics sees %+v", shown)
			}
		}
	}
	w.acl("DELETE", u, "consume group:kw-regex")
	harness.Eventually(w.T, "the member is expelled", func() bool { return w.field(w.do("GROUP INFO kw-regex"), "members") == "0" })
}

// revokeKafkaMember ends a membership by a changed rule, long before its session.
func revokeKafkaMember(w *world) {
	u := w.add("kw-member", "consume group:kw-revoked->")
	join := &kmsg.JoinGroupRequest{
		Version: 3, Group: "kw-revoked-1", SessionTimeoutMillis: 600_000, RebalanceTimeoutMillis: 600_000, ProtocolType: "any",
		Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "any"}},
	}
	harness.Eventually(w.T, "the member has joined", func() bool {
		return slices.ContainsFunc(w.brokers, func(b *broker) bool {
			c := w.dialKafka(b, u)
			defer c.Close()
			return kafkaconn.Code(c.Ask(join)) == 0
		})
	})
	w.acl("DELETE", u, "consume group:kw-revoked->")
	harness.Eventually(w.T, "the member is expelled", func() bool { return w.field(w.do("GROUP INFO kw-revoked-1"), "members") == "0" })
}
