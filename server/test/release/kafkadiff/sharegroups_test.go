package kafkadiff

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkad"
)

// shareDifferences is like differences.
var shareDifferences = map[string]string{
	"ShareGroupHeartbeat: an unknown group": "UNKNOWN_MEMBER_ID instead of GROUP_ID_NOT_FOUND, so that the client joins again",
	"ShareGroupHeartbeat: the first one":    "the first answer already has the assignment",
	"ShareGroupDescribe: twice":             "a repeated group is described once",

	"ShareGroupDescribe: only configured":                           "a configuration creates the group",
	"DescribeConfigs: of a deleted group":                           "the configurations are deleted with the group",
	"IncrementalAlterConfigs: share.* of a classic group":           "INVALID_CONFIG, because a group has one kind",
	"ConsumerGroupHeartbeat: a share group":                         "INVALID_REQUEST instead of GROUP_ID_NOT_FOUND, as for every group that shares records",
	"OffsetCommit: a share group":                                   "INCONSISTENT_GROUP_PROTOCOL instead of GROUP_ID_NOT_FOUND",
	"OffsetFetch: a share group":                                    "the start offsets instead of none, so that tools for consumer groups show the lag",
	"DescribeGroups: a share group":                                 "the members instead of the state Dead, as for every group that shares records",
	"DescribeShareGroupOffsets: no group":                           "INVALID_GROUP_ID instead of no offsets",
	"DescribeShareGroupOffsets: before the first fetch":             "the start is chosen when the first member joins, and not at the first fetch",
	"DescribeShareGroupOffsets: at once":                            "the present start offset; Kafka stores it only with the next acknowledgement",
	"DescribeShareGroupOffsets: the leader epoch":                   "-1, because start offsets are stored without epochs",
	"AlterShareGroupOffsets: after the end":                         "OFFSET_OUT_OF_RANGE for the whole request; Kafka stores any number",
	"AlterShareGroupOffsets: a negative offset":                     "OFFSET_OUT_OF_RANGE too",
	"DescribeConfigs: the default of share.heartbeat":               "1 second instead of 5, as for consumer groups",
	"DescribeConfigs: the changed share.heartbeat":                  "the same default is among the synonyms",
	"DescribeConfigs: the default of share.isolation":               "read_committed",
	"DescribeConfigs: the default of share.partition.max":           "missing, because max_ack_pending limits the locks of the whole group",
	"IncrementalAlterConfigs: share.partition.max":                  "refused for the same reason",
	"IncrementalAlterConfigs: share.auto.offset.reset=by":           "by_duration is refused",
	"IncrementalAlterConfigs: share.isolation.level=read_un":        "only committed records are delivered",
	"IncrementalAlterConfigs: share.renew.acknowledge.enable=false": "renewals are always allowed",
	"IncrementalAlterConfigs: share.assignment.interval.ms":         "refused, because a heartbeat computes the assignment at once",
	"IncrementalAlterConfigs: share.delivery.count.limit=-1":        "accepted, and means no limit",
	"IncrementalAlterConfigs: share.delivery.count.limit=1 ":        "accepted, although Kafka's brokers have a minimum",
	"IncrementalAlterConfigs: share.delivery.count.limit=100":       "accepted, although Kafka's brokers have a maximum",
	"IncrementalAlterConfigs: share.record.lock.duration.ms=500":    "accepted, although Kafka's brokers have a minimum",

	"ShareFetch: a partition is named again":         "the answer lists each named partition, even if it has nothing to report",
	"ShareAcknowledge: no batches":                   "the same",
	"ShareFetch: opening without partitions":         "the default lock time, until a request has reached the coordinator",
	"ShareFetch: batch_optimized, a part of a batch": "MaxRecords is always exact",
	"ShareFetch: an aborted record":                  "only committed records are delivered",
	"ShareFetch: after opening again":                "the former session's records are released, and their deliveries do not count",
	"ShareAcknowledge: of the former session":        "INVALID_RECORD_STATE for the same reason",
	"ShareAcknowledge: of another connection":        "SHARE_SESSION_NOT_FOUND, because a session belongs to its connection",
	"ShareAcknowledge: before the start offset":      "INVALID_RECORD_STATE as for every record that the session does not hold, instead of success",
	"ShareAcknowledge: after the end":                "the same, instead of INVALID_REQUEST",
	"ShareAcknowledge: a partition that it has not":  "the same, instead of UNKNOWN_TOPIC_OR_PARTITION",
}

func TestShareGroupsEqualThoseOfKafka(t *testing.T) {
	kafka := kafkad.NewBroker(t, kafkad.Find(t), "offsets.topic.num.partitions=1", "share.coordinator.state.topic.num.partitions=1",
		"group.share.assignment.interval.ms=0", "group.share.assignor.offload.enable=false", // so that a heartbeat computes the assignment itself
		"group.share.min.record.lock.duration.ms=1000", "group.share.max.record.lock.duration.ms=300000",
		"group.share.max.session.timeout.ms=300000", "transaction.state.log.num.partitions=1", "transaction.max.timeout.ms=3600000")
	client, err := kgo.NewClient(kgo.SeedBrokers(kafka.Address))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	kafka.Start(t, client.Ping)
	var both [2]*script
	for i, address := range []string{kafka.Address, harness.Start(t, "--kafka", "127.0.0.1:0").Kafka} {
		s := &script{T: t, address: address, conn: kafkaconn.Dial(t, address), names: map[string]string{}}
		s.await(&kmsg.FindCoordinatorRequest{CoordinatorKey: "any"})
		s.await(positionsOf("any"))
		for _, part := range []func(*script){shareHeartbeats, shareOffsets, mixKindsOfGroups, configureShareGroup, shareSessionEpochs, shareSessionPartitions,
			endShareSessions, acknowledge, acknowledgeWrongly, renew, acquireInModes, exhaustDeliveries, expireLocks, shareAbortedRecords} {
			part(s)
		}
		both[i] = s
	}
	compare(t, both, shareDifferences)
}

type shareBeat = kmsg.ShareGroupHeartbeatRequest

// queue is a topic with two partitions, and a share group of the same name.
type queue struct {
	*script
	name string
	id   [16]byte
}

// newQueue writes a batch for each record to partition 0. No lock or member expires, unless configs shorten their times.
func (s *script) newQueue(name string, records int, configs ...string) *queue {
	s.Helper()
	s.await(create(name, 2, 1))
	s.await(kafkaconn.ListOffsets(name, 0, -1))
	s.await(kafkaconn.ListOffsets(name, 1, -1))
	q := &queue{s, name, s.conn.Ask(kafkaconn.Metadata(name, false)).(*kmsg.MetadataResponse).Topics[0].TopicID}
	for range records {
		q.write(0, "x")
	}
	usual := []string{"share.auto.offset.reset=earliest", "share.record.lock.duration.ms=300000",
		"share.session.timeout.ms=300000", "share.heartbeat.interval.ms=5000"}
	for _, config := range append(usual, configs...) {
		s.setGroupConfig(name, config)
	}
	return q
}

func (s *script) setGroupConfig(group, config string) {
	s.Helper()
	if res := s.conn.Ask(kafkaconn.ChangeGroupConfigs(group, kmsg.IncrementalAlterConfigOpSet, config)); kafkaconn.Code(res) != 0 {
		s.Fatalf("%s: %+v", config, res)
	}
	name, value, _ := strings.Cut(config, "=")
	harness.Eventually(s.T, "the group has "+config, func() bool {
		res := s.conn.Ask(kafkaconn.DescribeConfigs(kmsg.ConfigResourceTypeGroupConfig, group, name)).(*kmsg.DescribeConfigsResponse)
		return *res.Resources[0].Configs[0].Value == value
	})
}

func (q *queue) write(partition int32, keys ...string) {
	q.Helper()
	q.await(kafkaconn.Produce(q.name, partition, batch(0, keys...)))
}

func (q *queue) firstBeat(member string) *shareBeat {
	return &shareBeat{Version: 1, GroupID: q.name, MemberID: member, SubscribedTopicNames: []string{q.name}}
}

// settle repeats a heartbeat until the member has partitions, and returns its next heartbeat.
func (q *queue) settle(first *shareBeat) *shareBeat {
	q.Helper()
	next := *first
	harness.Eventually(q.T, first.MemberID+" has partitions of "+q.name, func() bool {
		res := q.conn.Ask(&next).(*kmsg.ShareGroupHeartbeatResponse)
		next.MemberEpoch = res.MemberEpoch
		return res.Assignment != nil && len(res.Assignment.TopicPartitions) > 0
	})
	next.SubscribedTopicNames = nil
	return &next
}

func (q *queue) leave(member string) *shareBeat {
	return &shareBeat{Version: 1, GroupID: q.name, MemberID: member, MemberEpoch: -1}
}

// describeShareGroups leaves out the epochs, because the servers count them differently.
func (s *script) describeShareGroups(name string, groups ...string) {
	s.Helper()
	r := &kmsg.ShareGroupDescribeRequest{Version: 1, GroupIDs: groups, IncludeAuthorizedOperations: true}
	s.ask(name, r, "GroupEpoch", "AssignmentEpoch", "MemberEpoch")
}

func shareHeartbeats(s *script) {
	q := s.newQueue("beats", 0)
	s.ask("an unknown group", with(q.leave("anna"), func(r *shareBeat) { r.GroupID, r.MemberEpoch = "unknown", 1 }))
	s.ask("an unknown group is left", with(q.leave("anna"), func(r *shareBeat) { r.GroupID = "unknown" }))
	s.describeShareGroups("only configured", q.name)
	first := with(q.firstBeat("anna"), func(r *shareBeat) { r.RackID = new("east") })
	s.ask("the first one", first, "MemberEpoch")
	anna := q.settle(first)
	s.ask("stable", anna, "MemberEpoch")
	s.ask("the same topics", with(q.firstBeat("anna"), func(r *shareBeat) { r.MemberEpoch = anna.MemberEpoch }), "MemberEpoch")
	for name, change := range sorted(map[string]func(*shareBeat){
		"no group":          func(r *shareBeat) { r.GroupID = "" },
		"no member id":      func(r *shareBeat) { r.MemberID = "" },
		"no subscription":   func(r *shareBeat) { r.SubscribedTopicNames = nil },
		"no topics":         func(r *shareBeat) { r.SubscribedTopicNames = []string{} },
		"an empty rack":     func(r *shareBeat) { r.RackID = new("") },
		"a bad epoch":       func(r *shareBeat) { r.MemberEpoch = -2 },
		"an unknown member": func(r *shareBeat) { r.MemberEpoch = 1 },
		"a stranger leaves": func(r *shareBeat) { r.MemberEpoch = -1 },
		"a later epoch":     func(r *shareBeat) { r.MemberID, r.MemberEpoch = "anna", 99 },
	}) {
		s.ask(name, with(q.firstBeat("berta"), change))
	}
	s.describeShareGroups("one member", q.name, "unknown")
	s.describeShareGroups("no name", "")
	s.describeShareGroups("twice", "unknown", "unknown")
	s.ask("share groups", &kmsg.ListGroupsRequest{Version: 5, TypesFilter: []string{"Share"}})
	s.ask("stable share groups", &kmsg.ListGroupsRequest{Version: 4, StatesFilter: []string{"Stable"}})
	s.ask("other groups", &kmsg.ListGroupsRequest{Version: 5, TypesFilter: []string{"classic", "consumer"}})
	s.ask("with members", &kmsg.DeleteGroupsRequest{Version: 2, Groups: []string{q.name}})
	s.ask("joins again", first, "MemberEpoch")
	s.ask("a missing topic", with(q.firstBeat("carla"), func(r *shareBeat) { r.SubscribedTopicNames = []string{"missing"} }), "MemberEpoch")
	s.ask("leaves", q.leave("carla"))
	q.settle(q.firstBeat("berta"))
	s.ask("a second member", q.firstBeat("berta"), "MemberEpoch", "Partitions") // it may get either partition
	s.ask("leaves", q.leave("berta"))
	s.ask("leaves", q.leave("anna"))
	s.ask("after leaving", anna)
	s.describeShareGroups("no member", q.name)
	s.ask("an empty share group", &kmsg.ListGroupsRequest{Version: 5})
	s.ask("without members", &kmsg.DeleteGroupsRequest{Version: 2, Groups: []string{q.name}})
	s.describeShareGroups("deleted", q.name)
	s.ask("of a deleted group", kafkaconn.DescribeConfigs(kmsg.ConfigResourceTypeGroupConfig, q.name, "share.auto.offset.reset"))
}

// startOffsets asks for all partitions if topic is empty.
func startOffsets(group, topic string, partitions ...int32) *kmsg.DescribeShareGroupOffsetsRequest {
	g := kmsg.DescribeShareGroupOffsetsRequestGroup{GroupID: group}
	if topic != "" {
		g.Topics = []kmsg.DescribeShareGroupOffsetsRequestGroupTopic{{Topic: topic, Partitions: partitions}}
	}
	return &kmsg.DescribeShareGroupOffsetsRequest{Version: 1, Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{g}}
}

func alterStart(group string, to position) *kmsg.AlterShareGroupOffsetsRequest {
	return &kmsg.AlterShareGroupOffsetsRequest{GroupID: group, Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{
		{Topic: to.topic, Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{Partition: to.partition, StartOffset: to.offset}}},
	}}
}

func deleteStart(group, topic string) *kmsg.DeleteShareGroupOffsetsRequest {
	return &kmsg.DeleteShareGroupOffsetsRequest{GroupID: group, Topics: []kmsg.DeleteShareGroupOffsetsRequestTopic{{Topic: topic}}}
}

// describeStart leaves out the leader epochs, which Trunkline does not store with start offsets.
func (s *script) describeStart(name string, r *kmsg.DescribeShareGroupOffsetsRequest) {
	s.Helper()
	s.ask(name, r, "LeaderEpoch")
}

func shareOffsets(s *script) {
	q := s.newQueue("starts", 6)
	s.describeStart("an unknown group", startOffsets("unknown", ""))
	s.describeStart("a partition of an unknown group", startOffsets("unknown", q.name, 0))
	s.ask("an unknown group", deleteStart("unknown", q.name))
	s.describeStart("no group", startOffsets("", ""))
	s.ask("no group", alterStart("", position{q.name, 0, 1}))
	s.ask("no group", deleteStart("", q.name))
	anna := q.join("anna")
	s.describeStart("before the first fetch", startOffsets(q.name, q.name, 0))
	anna.acquire("for the start offsets", anna.fetch(4))
	anna.send("for the start offsets", anna.ack(acks{0, 1, accept}))
	s.describeStart("at once", startOffsets(q.name, q.name, 0))
	anna.send("after a hole", anna.ack(acks{3, 3, accept}))
	for version := range int16(2) {
		s.describeStart("after acknowledgements", in(version, startOffsets(q.name, q.name, 0)))
	}
	s.ask("the leader epoch", startOffsets(q.name, q.name, 0))
	s.describeStart("an unknown partition", startOffsets(q.name, q.name, 9))
	s.describeStart("an unknown topic", startOffsets(q.name, "missing", 0))
	s.ask("with members", alterStart(q.name, position{q.name, 0, 1}))
	s.ask("with members", deleteStart(q.name, q.name))
	anna.close("for the start offsets")
	s.await(q.leave(anna.id))
	s.ask("an unknown topic", alterStart(q.name, position{"missing", 0, 1}))
	s.ask("an unknown partition", alterStart(q.name, position{q.name, 9, 1}))
	s.ask("after the end", alterStart(q.name, position{q.name, 1, 99}))
	s.ask("the end", alterStart(q.name, position{q.name, 1, 0}))
	s.ask("backwards", alterStart(q.name, position{q.name, 0, 1}))
	s.describeStart("all after a reset", startOffsets(q.name, ""))
	s.ask("an unknown topic", deleteStart(q.name, "missing"))
	s.ask("a topic that the group has not read", deleteStart(q.name, "beats"))
	s.ask("a topic", deleteStart(q.name, q.name))
	s.describeStart("all after the deletion", startOffsets(q.name, ""))
	s.ask("a new group", alterStart("new", position{q.name, 0, 2}))
	s.describeStart("a new group", startOffsets("new", q.name, 0))
	s.describeStart("another partition of a new group", startOffsets("new", q.name, 1))
	s.describeShareGroups("created by its offsets", "new")
	s.ask("a negative offset", alterStart("new", position{q.name, 1, -5}))
	// Kafka's leader ignores a reset of a partition that it has cached, so another group fetches.
	other := &queue{s, "new", q.id}
	other.settle(with(q.firstBeat("berta"), func(r *shareBeat) { r.GroupID = other.name }))
	berta := other.connect("berta")
	berta.acquire("after a reset", berta.fetch(10))
}

func mixKindsOfGroups(s *script) {
	q := s.newQueue("kinds", 1)
	const classic = "classic"
	s.await(commitOf(classic, "", -1, position{q.name, 0, 1}))
	s.ask("a classic group", with(q.firstBeat("anna"), func(r *shareBeat) { r.GroupID = classic }))
	s.describeShareGroups("a classic group", classic)
	s.describeStart("a classic group", startOffsets(classic, ""))
	s.ask("a classic group", alterStart(classic, position{q.name, 0, 0}))
	s.ask("a classic group", deleteStart(classic, q.name))
	s.ask("share.* of a classic group", kafkaconn.ChangeGroupConfigs(classic, kmsg.IncrementalAlterConfigOpSet, "share.auto.offset.reset=earliest"))
	q.settle(q.firstBeat("anna"))
	s.ask("a share group", (&kafkaconn.Member{Group: q.name, ID: "berta", Topics: []string{q.name}}).Heartbeat())
	s.ask("a share group", &kmsg.JoinGroupRequest{Version: 9, Group: q.name, SessionTimeoutMillis: 30_000, RebalanceTimeoutMillis: 30_000,
		ProtocolType: "consumer", Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range"}}})
	s.ask("a share group", commitOf(q.name, "", -1, position{q.name, 0, 1}))
	s.ask("a share group", positionsOf(q.name))
	s.ask("a share group", &kmsg.ConsumerGroupDescribeRequest{Version: 1, Groups: []string{q.name}})
	s.ask("a share group", &kmsg.DescribeGroupsRequest{Version: 5, Groups: []string{q.name}})
	s.ask("consumer.* of a share group", kafkaconn.ChangeGroupConfigs(q.name, kmsg.IncrementalAlterConfigOpSet, "consumer.session.timeout.ms=50000"))
}

func configureShareGroup(s *script) {
	const group = "configured"
	describe := func(step, name string) {
		s.ask(step+" "+name, kafkaconn.DescribeConfigs(kmsg.ConfigResourceTypeGroupConfig, group, name))
	}
	valid := []string{"share.auto.offset.reset=earliest", "share.delivery.count.limit=3", "share.heartbeat.interval.ms=6000",
		"share.record.lock.duration.ms=20000", "share.session.timeout.ms=50000"}
	for _, config := range slices.Concat(valid, []string{"share.isolation.level", "share.renew.acknowledge.enable", "share.partition.max.record.locks"}) {
		name, _, _ := strings.Cut(config, "=")
		describe("the default of", name)
	}
	for _, config := range valid {
		name, _, _ := strings.Cut(config, "=")
		s.setGroupConfig(group, config)
		describe("the changed", name)
	}
	for i, config := range strings.Fields(`auto.offset.reset=none auto.offset.reset=1h auto.offset.reset=by_duration:PT1H delivery.count.limit=x
		delivery.count.limit=0 delivery.count.limit=-1 delivery.count.limit=1 delivery.count.limit=100 record.lock.duration.ms=0 record.lock.duration.ms=1s
		record.lock.duration.ms=500 session.timeout.ms=1 heartbeat.interval.ms=50000 isolation.level=read_committed isolation.level=read_uncommitted
		isolation.level=x renew.acknowledge.enable=true renew.acknowledge.enable=false partition.max.record.locks=200 assignment.interval.ms=500 other=1`) {
		s.ask("share."+config+" is set", kafkaconn.ChangeGroupConfigs(fmt.Sprint(group, i), kmsg.IncrementalAlterConfigOpSet, "share."+config))
	}
	s.ask("append to a number", kafkaconn.ChangeGroupConfigs(group, kmsg.IncrementalAlterConfigOpAppend, "share.delivery.count.limit=4"))
	s.ask("delete", kafkaconn.ChangeGroupConfigs(group, kmsg.IncrementalAlterConfigOpDelete, "share.delivery.count.limit"))
	s.setGroupConfig(group, "share.session.timeout.ms=55000") // Kafka applies changes in their order
	describe("the deleted", "share.delivery.count.limit")
	s.ask("a configured interval", &shareBeat{Version: 1, GroupID: group, MemberID: "anna", SubscribedTopicNames: []string{"missing"}}, "MemberEpoch")
}
