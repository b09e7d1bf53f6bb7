package bench

import (
	"context"
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
)

var withKafkaPort = setup{hasKafkaPort: true}

var kafkaLoads = []wideLoad{
	{name: "kafka-topics", n: 200, unit: "topics", peer: kafkaProduct, durability: defaultSync, setup: withKafkaPort, run: kafkaTopics},
	{name: "kafka-log", n: 100_000, unit: "keys", peer: kafkaProduct, durability: defaultSync, setup: withKafkaPort, run: kafkaLog},
	{name: "kafka-groups", n: 1_000, unit: "groups", peer: kafkaProduct, durability: defaultSync, setup: withKafkaPort, run: kafkaGroups},
	{name: "kafka-members", n: 10, unit: "members", peer: kafkaProduct, durability: defaultSync, setup: withKafkaPort, run: kafkaMembers},
}

// kafkaConn sends single requests, so that no library adds requests of its own.
type kafkaConn struct{ *kafkaconn.Conn }

func (t *trial) kafkaConn() kafkaConn {
	c := kafkaconn.Dial(t.tb, t.endpoints[0].kafka)
	context.AfterFunc(t.ctx, func() { _ = c.Close() })
	return kafkaConn{c}
}

// try returns the response to a request, which may have error codes.
func (c kafkaConn) try(r kmsg.Request) kmsg.Response {
	c.Send(r)
	return value(c.Receive())
}

// do sends a request that must succeed.
func (c kafkaConn) do(r kmsg.Request) kmsg.Response {
	response := c.try(r)
	if err := kerr.ErrorForCode(kafkaconn.Code(response)); err != nil {
		panic(fmt.Errorf("%s: %w", kmsg.NameForKey(r.Key()), err))
	}
	return response
}

func (c kafkaConn) offsetAt(topic string, partition int32, timestamp int64) int {
	return int(c.do(kafkaconn.ListOffsets(topic, partition, timestamp)).(*kmsg.ListOffsetsResponse).Topics[0].Partitions[0].Offset)
}

// The timestamps in ListOffsets that stand for a position.
const latestOffset, earliestOffset, largestTimestamp = -1, -2, -3

// awaitPartition waits until the broker serves a partition. Kafka responds to its creation before that.
func (t *trial) awaitPartition(c kafkaConn, topic string, partition int) {
	t.retry(func() { c.offsetAt(topic, int32(partition), latestOffset) })
}

func (t *trial) createKafkaTopic(c kafkaConn, topic string, partitions int) {
	c.do(kafkaconn.CreateTopic(topic, int32(partitions), 1))
	t.awaitPartition(c, topic, partitions-1)
}

func (t *trial) kafkaClient(options ...kgo.Opt) *kgo.Client {
	c := value(kgo.NewClient(append(options, kgo.SeedBrokers(t.endpoints[0].kafka), kgo.WithContext(t.ctx), kgo.DisableClientMetrics())...))
	t.tb.Cleanup(c.Close)
	return c
}

func topicName(i int) string { return fmt.Sprint("t", i) }

func groupName(i int) string { return fmt.Sprint("g", i) }

func kafkaTopics(t *trial) {
	c := t.kafkaConn()
	t.once("CreateTopics", t.n, func() {
		for i := range t.n {
			c.do(kafkaconn.CreateTopic(topicName(i), 1, 1))
		}
		t.awaitPartition(c, topicName(t.n-1), 0)
	})
	t.describeOneTopic(c)
	t.describeAllTopics(c)
	t.describeKafkaCluster(c)
	t.repeat("IncrementalAlterConfigs", unlimited, func(i int) {
		c.do(kafkaconn.ChangeConfigs(topicName(i%t.n), kmsg.IncrementalAlterConfigOpSet, fmt.Sprint("retention.ms=", 1_000_000+i)))
	})
	t.repeat("AlterConfigs", unlimited, func(i int) {
		c.do(kafkaconn.AlterConfigs(topicName(i%t.n), fmt.Sprint("retention.ms=", 2_000_000+i)))
	})
	t.once("CreatePartitions", t.n/10, func() {
		for i := range t.n / 10 {
			c.do(kafkaconn.CreatePartitions(topicName(i), 2))
		}
		t.awaitPartition(c, topicName(t.n/10-1), 1)
	})
	t.once("DeleteTopics, until the files are deleted", t.n, func() {
		for i := range t.n {
			c.do(kafkaconn.DeleteTopics(topicName(i)))
		}
		t.until(func() bool { return !t.hasTopicFiles() })
	})
}

// hasTopicFiles reports whether the disk still has a partition of the topics that topicName names.
func (t *trial) hasTopicFiles() bool {
	var patterns []string
	if t.isOurs() {
		patterns = []string{t.ours[0].Data + "/logs/t[0-9]*", t.ours[0].Data + "/trash/*"}
	} else {
		patterns = t.kafka.partitionDirs("t[0-9]*")
	}
	return slices.ContainsFunc(patterns, func(pattern string) bool { return value(filepath.Glob(pattern)) != nil })
}

func (t *trial) describeOneTopic(c kafkaConn) {
	t.repeat("Metadata of one topic", unlimited, func(i int) {
		response := c.do(kafkaconn.Metadata(topicName(i%t.n), false)).(*kmsg.MetadataResponse)
		expect("partitions", len(response.Topics[0].Partitions), 1)
	})
	topics := c.do(&kmsg.MetadataRequest{Version: 12}).(*kmsg.MetadataResponse).Topics
	t.repeat("Metadata of one topic id", unlimited, func(i int) {
		want := topics[scatter(i, len(topics))]
		response := c.do(&kmsg.MetadataRequest{Version: 12, Topics: []kmsg.MetadataRequestTopic{{TopicID: want.TopicID}}}).(*kmsg.MetadataResponse)
		expect("name", *response.Topics[0].Topic, *want.Topic)
	})
	t.repeat("DescribeConfigs of one topic", unlimited, func(i int) {
		c.do(kafkaconn.DescribeConfigs(kmsg.ConfigResourceTypeTopic, topicName(i%t.n)))
	})
	t.repeat("DescribeLogDirs of one partition", unlimited, func(i int) {
		r := &kmsg.DescribeLogDirsRequest{Version: 4, Topics: []kmsg.DescribeLogDirsRequestTopic{{Topic: topicName(i % t.n), Partitions: []int32{0}}}}
		expect("topics", len(c.do(r).(*kmsg.DescribeLogDirsResponse).Dirs[0].Topics), 1)
	})
	t.repeat("DescribeProducers", unlimited, func(i int) {
		c.do(&kmsg.DescribeProducersRequest{Topics: []kmsg.DescribeProducersRequestTopic{{Topic: topicName(i % t.n), Partitions: []int32{0}}}})
	})
}

// list repeats a request whose response has at least n items, and measures the cost of an item.
func (t *trial) list(row string, request func() (items int)) {
	request() // warms the server up
	t.measure(row, func() (units int) {
		for end := time.Now().Add(t.length); units == 0 || time.Now().Before(end); units += t.n {
			expect("all items are listed", request() >= t.n, true)
		}
		return units
	})
}

func (t *trial) describeAllTopics(c kafkaConn) {
	t.list("Metadata of all topics, per topic", func() int {
		return len(c.do(&kmsg.MetadataRequest{Version: 12}).(*kmsg.MetadataResponse).Topics)
	})
	t.list("DescribeLogDirs of all topics, per topic", func() int {
		return len(c.do(&kmsg.DescribeLogDirsRequest{Version: 4}).(*kmsg.DescribeLogDirsResponse).Dirs[0].Topics)
	})
	offsets := &kmsg.ListOffsetsRequest{Version: 7, ReplicaID: -1}
	configs := &kmsg.DescribeConfigsRequest{Version: 4}
	for i := range t.n {
		offsets.Topics = append(offsets.Topics, kafkaconn.ListOffsets(topicName(i), 0, latestOffset).Topics...)
		configs.Resources = append(configs.Resources, kafkaconn.DescribeConfigs(kmsg.ConfigResourceTypeTopic, topicName(i), "retention.ms").Resources...)
	}
	t.list("ListOffsets of all topics, per topic", func() int { return len(c.do(offsets).(*kmsg.ListOffsetsResponse).Topics) })
	t.list("DescribeConfigs of one setting of all topics, per topic", func() int {
		return len(c.do(configs).(*kmsg.DescribeConfigsResponse).Resources)
	})
}

func (t *trial) describeKafkaCluster(c kafkaConn) {
	cluster := &kmsg.DescribeClusterRequest{Version: 1, EndpointType: 1}
	broker := c.do(cluster).(*kmsg.DescribeClusterResponse).Brokers[0].NodeID
	for _, r := range []kmsg.Request{
		cluster,
		&kmsg.ApiVersionsRequest{Version: 3, ClientSoftwareName: "bench", ClientSoftwareVersion: "1"},
		&kmsg.ListPartitionReassignmentsRequest{TimeoutMillis: 30_000},
		&kmsg.InitProducerIDRequest{Version: 4, ProducerID: -1, ProducerEpoch: -1},
	} {
		t.repeat(kmsg.NameForKey(r.Key()), unlimited, func(int) { t.retry(func() { c.do(r) }) }) // Kafka refuses while it reserves producer ids
	}
	t.repeat("DescribeConfigs of the broker", unlimited, func(int) {
		c.do(kafkaconn.DescribeConfigs(kmsg.ConfigResourceTypeBroker, fmt.Sprint(broker), "num.partitions"))
	})
}

// kafkaLog writes each key twice, with a millisecond between the timestamps of the records.
func kafkaLog(t *trial) {
	c := t.kafkaConn()
	t.createKafkaTopic(c, "a", 1)
	begin := time.Now().Add(-24 * time.Hour).Truncate(time.Second)
	producer := t.kafkaClient(kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerBatchMaxBytes(16<<10))
	var first kgo.FirstErrPromise
	for i := range 2 * t.n {
		r := &kgo.Record{Topic: "a", Key: []byte(key(i % t.n)), Value: body(i), Timestamp: begin.Add(time.Duration(i) * time.Millisecond)}
		producer.Produce(t.ctx, r, first.Promise())
	}
	require(first.Err())
	t.repeat("ListOffsets, earliest", unlimited, func(int) { expect("offset", c.offsetAt("a", 0, earliestOffset), 0) })
	t.repeat("ListOffsets, latest", unlimited, func(int) { expect("offset", c.offsetAt("a", 0, latestOffset), 2*t.n) })
	t.repeat("ListOffsets by time", unlimited, func(i int) {
		i = scatter(i, 2*t.n)
		expect("offset", c.offsetAt("a", 0, begin.UnixMilli()+int64(i)), i)
	})
	t.repeat("ListOffsets, largest timestamp", unlimited, func(int) { expect("offset", c.offsetAt("a", 0, largestTimestamp), 2*t.n-1) })
	epoch := c.do(kafkaconn.Metadata("a", false)).(*kmsg.MetadataResponse).Topics[0].Partitions[0].LeaderEpoch
	t.repeat("OffsetForLeaderEpoch", unlimited, func(int) {
		response := c.do(kafkaconn.EndOfEpoch("a", 0, epoch)).(*kmsg.OffsetForLeaderEpochResponse)
		expect("offset", int(response.Topics[0].Partitions[0].EndOffset), 2*t.n)
	})
	t.paying(syncedRemoval).repeat("DeleteRecords", t.n/2, func(i int) {
		response := c.do(kafkaconn.DeleteRecords("a", 0, int64(i+1))).(*kmsg.DeleteRecordsResponse)
		expect("log start", int(response.Topics[0].Partitions[0].LowWatermark), i+1)
	})
	if t.isOurs() { // Kafka has no request that compacts a topic
		t.compact("a")
	}
}

func (t *trial) compact(topic string) {
	c := t.text()
	size := func() int {
		var info struct{ Partitions []struct{ Bytes int } }
		text, _ := c.ask("TOPIC INFO " + topic)
		require(json.Unmarshal([]byte(text), &info))
		return info.Partitions[0].Bytes
	}
	before := size()
	t.once("compaction, per key", t.n, func() {
		c.ask("TOPIC ALTER " + topic + " cleanup=compact")
		t.cli("topic", "compact", topic)
		t.until(func() bool { return size() < before*6/10 })
	})
}

// groupPartitions is the number of partitions of the topic a, for which each group has offsets.
const groupPartitions = 4

// kafkaCallers is the number of concurrent callers in the rows of groups.
const kafkaCallers = 16

// kafkaPool returns a function that lends one of kafkaCallers connections to f.
func (t *trial) kafkaPool() (lend func(f func(kafkaConn))) {
	idle := make(chan kafkaConn, kafkaCallers)
	for range kafkaCallers {
		idle <- t.kafkaConn()
	}
	return func(f func(kafkaConn)) {
		c := <-idle
		defer func() { idle <- c }()
		f(c)
	}
}

// committer returns a function that commits offsets of group i, for concurrent callers.
func (t *trial) committer() (commit func(i int)) {
	lend := t.kafkaPool()
	lend(t.awaitCoordinator)
	return func(i int) {
		topic := kmsg.OffsetCommitRequestTopic{Topic: "a"}
		for p := range int32(groupPartitions) {
			topic.Partitions = append(topic.Partitions, kmsg.OffsetCommitRequestTopicPartition{Partition: p, Offset: int64(1 + i%97), LeaderEpoch: -1})
		}
		r := &kmsg.OffsetCommitRequest{Version: 9, Group: groupName(i % t.n), Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{topic}}
		lend(func(c kafkaConn) { c.do(r) })
	}
}

func findCoordinator(group string) *kmsg.FindCoordinatorRequest {
	return &kmsg.FindCoordinatorRequest{Version: 4, CoordinatorKeys: []string{group}}
}

func fetchAllOffsets(group string) *kmsg.OffsetFetchRequest {
	return &kmsg.OffsetFetchRequest{Version: 9, Groups: []kmsg.OffsetFetchRequestGroup{{Group: group, MemberEpoch: -1}}}
}

// awaitCoordinator waits until Kafka has created and loaded each of the 50 partitions of its offsets topic.
func (t *trial) awaitCoordinator(c kafkaConn) {
	t.retry(func() { c.do(findCoordinator("g")) })
	for i := range 1000 {
		t.retry(func() { c.do(fetchAllOffsets(groupName(i))) })
	}
}

func kafkaGroups(t *trial) {
	c := t.kafkaConn()
	t.createKafkaTopic(c, "a", groupPartitions)
	commit := t.committer()
	synced := t.paying(syncedGroup)
	synced.once("first OffsetCommit, 16 callers", t.n, func() { each(kafkaCallers, t.n, commit) })
	synced.repeat("OffsetCommit", unlimited, commit)
	synced.crowd("OffsetCommit, 16 callers", kafkaCallers, unlimited, commit)
	t.repeat("FindCoordinator", unlimited, func(i int) { c.do(findCoordinator(groupName(i % t.n))) })
	t.repeat("OffsetFetch", unlimited, func(i int) {
		response := c.do(fetchAllOffsets(groupName(i % t.n))).(*kmsg.OffsetFetchResponse)
		expect("partitions", len(response.Groups[0].Topics[0].Partitions), groupPartitions)
	})
	t.repeat("DescribeGroups of one group", unlimited, func(i int) {
		response := c.do(&kmsg.DescribeGroupsRequest{Version: 5, Groups: []string{groupName(i % t.n)}}).(*kmsg.DescribeGroupsResponse)
		expect("state", response.Groups[0].State, "Empty")
	})
	t.list("ListGroups, per group", func() int { return len(c.do(&kmsg.ListGroupsRequest{Version: 5}).(*kmsg.ListGroupsResponse).Groups) })
	t.classicMembers(c)
	t.consumerMembers(c)
	t.repeat("CreateTopics and DeleteTopics beside the groups", 200, func(i int) {
		t.createKafkaTopic(c, topicName(i), 1)
		c.do(kafkaconn.DeleteTopics(topicName(i)))
	})
	synced.repeat("OffsetDelete", t.n, func(i int) {
		c.do(&kmsg.OffsetDeleteRequest{Group: groupName(i), Topics: []kmsg.OffsetDeleteRequestTopic{
			{Topic: "a", Partitions: []kmsg.OffsetDeleteRequestTopicPartition{{Partition: 0}}},
		}})
	})
	synced.repeat("DeleteGroups", t.n, func(i int) { c.do(&kmsg.DeleteGroupsRequest{Version: 2, Groups: []string{groupName(i)}}) })
}

// joinClassic makes a new member the only member of a group, and returns its heartbeat.
func (c kafkaConn) joinClassic(group string) *kmsg.HeartbeatRequest {
	subscription := (&kmsg.ConsumerMemberMetadata{Topics: []string{"a"}}).AppendTo(nil)
	join := &kmsg.JoinGroupRequest{Version: 9, Group: group, SessionTimeoutMillis: 45_000, RebalanceTimeoutMillis: 45_000,
		ProtocolType: "consumer", Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: subscription}}}
	join.MemberID = c.try(join).(*kmsg.JoinGroupResponse).MemberID // the first request only gets the id
	generation := c.do(join).(*kmsg.JoinGroupResponse).Generation
	assignment := &kmsg.ConsumerMemberAssignment{Topics: []kmsg.ConsumerMemberAssignmentTopic{{Topic: "a", Partitions: []int32{0, 1, 2, 3}}}}
	c.do(&kmsg.SyncGroupRequest{Version: 4, Group: group, Generation: generation, MemberID: join.MemberID,
		GroupAssignment: []kmsg.SyncGroupRequestGroupAssignment{{MemberID: join.MemberID, MemberAssignment: assignment.AppendTo(nil)}}})
	return &kmsg.HeartbeatRequest{Version: 4, Group: group, Generation: generation, MemberID: join.MemberID}
}

func (c kafkaConn) leaveClassic(member *kmsg.HeartbeatRequest) {
	c.do(&kmsg.LeaveGroupRequest{Version: 5, Group: member.Group, Members: []kmsg.LeaveGroupRequestMember{{MemberID: member.MemberID}}})
}

func (t *trial) classicMembers(c kafkaConn) {
	lend := t.kafkaPool()
	t.paying(syncedGroup).crowd("classic: join and leave, 16 callers", kafkaCallers, t.n, func(i int) {
		lend(func(c kafkaConn) { c.leaveClassic(c.joinClassic(groupName(i))) })
	})
	member := c.joinClassic(groupName(0))
	t.repeat("classic: Heartbeat", unlimited, func(int) { c.do(member) })
	c.leaveClassic(member)
}

// joinConsumer makes a new member with the consumer protocol the only member of a group.
func (c kafkaConn) joinConsumer(group, id string) *kafkaconn.Member {
	m := &kafkaconn.Member{Group: group, ID: id, Topics: []string{"a"}}
	for {
		m.Follow(c.do(m.Heartbeat()))
		if m.Partitions() == groupPartitions {
			return m
		}
		<-time.After(100 * time.Millisecond) // a client sends no heartbeats in a loop
	}
}

// consumerMembers uses each group once, because Kafka delays a group's next assignment.
func (t *trial) consumerMembers(c kafkaConn) {
	lend := t.kafkaPool()
	t.paying(syncedGroup).crowd("consumer: join and leave, 16 callers", kafkaCallers, t.n-1, func(i int) {
		lend(func(c kafkaConn) { c.do(c.joinConsumer(groupName(i+1), fmt.Sprint("m", i)).Leave()) })
	})
	member := c.joinConsumer(groupName(0), "m")
	c.do(member.Heartbeat()) // confirms the assignment
	unchanged := &kmsg.ConsumerGroupHeartbeatRequest{
		Version: 1, Group: member.Group, MemberID: member.ID, MemberEpoch: member.Epoch, RebalanceTimeoutMillis: -1,
	}
	t.repeat("consumer: ConsumerGroupHeartbeat", unlimited, func(int) { c.do(unchanged) })
	t.repeat("consumer: ConsumerGroupDescribe", unlimited, func(int) {
		response := c.do(&kmsg.ConsumerGroupDescribeRequest{Groups: []string{member.Group}}).(*kmsg.ConsumerGroupDescribeResponse)
		expect("members", len(response.Groups[0].Members), 1)
	})
	c.do(member.Leave())
}

// kafkaMembers starts n members of franz-go at once, for a topic with two partitions for each member.
func kafkaMembers(t *trial) {
	c := t.kafkaConn()
	t.createKafkaTopic(c, "a", 2*t.n)
	t.awaitCoordinator(c)
	t.balance("classic", func() int {
		return len(c.do(&kmsg.DescribeGroupsRequest{Version: 5, Groups: []string{"classic"}}).(*kmsg.DescribeGroupsResponse).Groups[0].Members)
	})
	t.balance("consumer", func() int {
		return len(c.do(&kmsg.ConsumerGroupDescribeRequest{Groups: []string{"consumer"}}).(*kmsg.ConsumerGroupDescribeResponse).Groups[0].Members)
	}, kgo.ServerSideBalancer())
}

// balance measures the members of a group, from their start until they have left.
func (t *trial) balance(group string, describe func() (members int), options ...kgo.Opt) {
	var mu sync.Mutex
	owned := make([]int, t.n) // guarded by mu
	track := func(member, sign int) func(context.Context, *kgo.Client, map[string][]int32) {
		return func(_ context.Context, _ *kgo.Client, changed map[string][]int32) {
			mu.Lock()
			defer mu.Unlock()
			owned[member] += sign * len(changed["a"])
		}
	}
	members := make([]*kgo.Client, t.n)
	synced := t.paying(syncedGroup)
	synced.once(group+": join until balanced, per member", t.n, func() {
		for i := range members {
			own := []kgo.Opt{kgo.ConsumerGroup(group), kgo.ConsumeTopics("a"), kgo.HeartbeatInterval(500 * time.Millisecond),
				kgo.OnPartitionsAssigned(track(i, 1)), kgo.OnPartitionsRevoked(track(i, -1))}
			members[i] = t.kafkaClient(append(own, options...)...)
		}
		t.until(func() bool {
			mu.Lock()
			defer mu.Unlock()
			return !slices.ContainsFunc(owned, func(count int) bool { return count != 2 })
		})
	})
	t.list(group+": describe, per member", describe)
	synced.once(group+": leave, per member", t.n, func() { together(t.n, func(i int) { members[i].Close() }) })
}
