package kafkawire

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

// fillTopic writes n records to each partition of a topic.
func fillTopic(t *testing.T, address, topic string, partitions, n int) {
	t.Helper()
	c := newClient(t, address, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	var all []*kgo.Record
	for i := range partitions * n {
		all = append(all, &kgo.Record{Topic: topic, Partition: int32(i % partitions), Value: fmt.Append(nil, i)})
	}
	must(t, c.ProduceSync(patient(t), all...).FirstErr())
}

// newMember returns a consumer of the topic orders that commits only when asked to.
func newMember(t *testing.T, address, group string, options ...kgo.Opt) *kgo.Client {
	t.Helper()
	return newClient(t, address, append([]kgo.Opt{
		kgo.ConsumerGroup(group), kgo.ConsumeTopics("orders"), kgo.DisableAutoCommit(), kgo.HeartbeatInterval(100 * time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return 50 * time.Millisecond }),
	}, options...)...)
}

// shell runs a command line, whose output must match a pattern in which … stands for any text.
func shell(t *testing.T, s *harness.Server, command, want string) {
	t.Helper()
	if got, _ := harness.NewConsole(t, s.Client).Run(t,
		command); !regexp.MustCompile("(?s)" + strings.ReplaceAll(regexp.QuoteMeta(want), "…", ".*")).MatchString(got) {
		t.Fatalf("%s: got\n%s\nwant %s", command, got, want)
	}
}

func TestGroupChangesItsProtocolAndKeepsItsPositions(t *testing.T) {
	t.Parallel()
	s := start(t)
	do(t, s, "TOPIC CREATE orders partitions=2")
	fillTopic(t, s.Kafka, "orders", 2, 3)
	const id, name = "shop.eu billing", "shop.eu%20billing"
	c := newMember(t, s.Kafka, id, kgo.ClientID("biller"))
	poll(t, c, 6)
	must(t, c.CommitUncommittedOffsets(patient(t)))
	fillTopic(t, s.Kafka, "orders", 2, 1)
	shell(t, s, "trunkline group ls | tr -s ' '", name+" 1 2 2")
	shell(t, s, "trunkline group info "+name+" | tr -s ' '",
		"Stable, type consumer, assignor cooperative-sticky…biller-… connected 2 orders 127.0.0.1:… biller")
	shell(t, s, "trunkline group lag "+name, "biller-")
	shell(t, s, "trunkline sub orders --exit --group "+name, "BAD_SETTING…members that use the Kafka")
	shell(t, s, "trunkline group seek "+name+" orders@earliest", "GROUP_ACTIVE")
	shell(t, s, "trunkline group rm "+name+" --yes", "GROUP_ACTIVE")
	for path, want := range map[string]string{"/metrics": `group="` + name, "/groups/" + url.PathEscape(name): "consumer, cooperative-sticky"} {
		res, err := http.Get("http://" + s.HTTP + path)
		must(t, err)
		page, _ := io.ReadAll(res.Body)
		if _ = res.Body.Close(); !strings.Contains(string(page), want) {
			t.Errorf("%s lacks %s", path, want)
		}
	}
	c.Close()
	shell(t, s, "trunkline sub orders --exit --group "+name+" | wc -l", "2")

	text := s.Dial()
	text.Ask("JOIN " + name + " orders")
	text.Read() // its partitions
	expectCode(t, "join", ask(t, s.Kafka, joinRequest(id, "")), kerr.InconsistentGroupProtocol)
	expectCode(t, "commit", ask(t, s.Kafka, commitRequest(id, 0, "")), kerr.UnknownMemberID)
	g := describeGroup(t, s.Kafka, id)
	var assigned kmsg.ConsumerMemberAssignment
	if len(g.Members) != 1 || assigned.ReadFrom(g.Members[0].MemberAssignment) != nil || len(assigned.Topics[0].Partitions) != 2 || g.State != "Stable" {
		t.Fatalf("described as %+v", g)
	}
	if all := ask(t, s.Kafka, &kmsg.ListGroupsRequest{Version: 5}).(*kmsg.ListGroupsResponse).Groups; len(all) != 1 ||
		all[0].Group != id || all[0].ProtocolType != "consumer" {
		t.Errorf("listed as %+v", all)
	}
	must(t, text.Conn().Close())
	harness.Eventually(t, "the member has left", func() bool { return describeGroup(t, s.Kafka, id).State == "Empty" })

	fillTopic(t, s.Kafka, "orders", 2, 1)
	c = newMember(t, s.Kafka, id)
	if got := poll(t, c, 2); got[0].Offset != 4 || got[1].Offset != 4 {
		t.Fatalf("continues at %d and %d", got[0].Offset, got[1].Offset)
	}
	do(t, s, "GROUP SEEK "+name+" orders@earliest force=true")
	for ctx, again := patient(t), false; !again; must(t, ctx.Err()) { // the client also reports its lost session
		again = slices.ContainsFunc(c.PollFetches(ctx).Records(), func(r *kgo.Record) bool { return r.Offset == 0 })
	}
}

func TestLagIsUnknownBeforeTheFirstCommit(t *testing.T) {
	t.Parallel()
	s := start(t)
	do(t, s, "TOPIC CREATE orders")
	fillTopic(t, s.Kafka, "orders", 1, 3)
	poll(t, newMember(t, s.Kafka, "订单服务"), 3)
	shell(t, s, "trunkline group lag 订单服务 | tr -s ' '", "订单服务: lag unknown…orders/0 … no commit yet 3 unknown")
	shell(t, s, "trunkline doctor", "of 订单服务 has no commit yet in orders/0")
	for path, want := range map[string]string{"/groups/订单服务": "no commit yet",
		"/v1/groups/订单服务/lag": `"offset":-1`, "/metrics": "group_lag_unknown_partitions{"} {
		res, err := http.Get("http://" + s.HTTP + path)
		must(t, err)
		page, _ := io.ReadAll(res.Body)
		must(t, res.Body.Close())
		if !strings.Contains(string(page), want) || strings.Contains(string(page), "group_lag_records{") {
			t.Errorf("%s lacks %s, or has a lag", path, want)
		}
	}
}

func TestMembersShareThePartitions(t *testing.T) {
	t.Parallel()
	s := start(t)
	do(t, s, "TOPIC CREATE orders partitions=4")
	for name, balancer := range map[string]kgo.GroupBalancer{"eager": kgo.RangeBalancer(), "cooperative": kgo.CooperativeStickyBalancer()} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			first := newMember(t, s.Kafka, name, kgo.Balancers(balancer))
			awaitShares(t, s.Kafka, name, 4)
			newMember(t, s.Kafka, name, kgo.Balancers(balancer))
			awaitShares(t, s.Kafka, name, 2, 2)
			first.Close()
			awaitShares(t, s.Kafka, name, 4)
		})
	}
}

// awaitShares waits until a group is stable, and its members have these numbers of partitions.
func awaitShares(t *testing.T, address, group string, want ...int) {
	t.Helper()
	harness.Eventually(t, fmt.Sprint("the members have ", want), func() bool {
		var got []int
		for _, m := range describeGroup(t, address, group).Members {
			var a kmsg.ConsumerMemberAssignment
			if a.ReadFrom(m.MemberAssignment) != nil || len(a.Topics) == 0 {
				return false
			}
			got = append(got, len(a.Topics[0].Partitions))
		}
		return slices.Equal(got, want)
	})
}

func TestStaticMemberAndRestartCauseNoRebalance(t *testing.T) {
	t.Parallel()
	s := start(t)
	do(t, s, "TOPIC CREATE orders partitions=2")
	fillTopic(t, s.Kafka, "orders", 2, 1)
	c := newMember(t, s.Kafka, "g", kgo.InstanceID("one"))
	poll(t, c, 2)
	oldID, generation := c.GroupMetadata()
	c.Close()
	c = newMember(t, s.Kafka, "g", kgo.InstanceID("one"))
	poll(t, c, 2)
	id, _ := c.GroupMetadata()
	c.Close()
	s.Kill()
	s.Restart()
	expectCode(t, "the member",
		ask(t, s.Kafka, &kmsg.HeartbeatRequest{Version: 4, Group: "g", Generation: generation, MemberID: id, InstanceID: new("one")}), nil)
	expectCode(t, "the replaced member", ask(t, s.Kafka, &kmsg.HeartbeatRequest{
		Version: 4, Group: "g", Generation: generation, MemberID: oldID, InstanceID: new("one"),
	}), kerr.FencedInstanceID)
}

func joinRequest(group, member string) *kmsg.JoinGroupRequest {
	metadata := kmsg.ConsumerMemberMetadata{Topics: []string{"orders"}}
	return &kmsg.JoinGroupRequest{
		Version: 3, Group: group, MemberID: member, SessionTimeoutMillis: 600_000, RebalanceTimeoutMillis: 600_000, ProtocolType: "consumer",
		Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: metadata.AppendTo(nil)}},
	}
}

// commitRequest commits in orders/0 without a membership.
func commitRequest(group string, offset int64, metadata string) *kmsg.OffsetCommitRequest {
	return &kmsg.OffsetCommitRequest{Version: 9, Group: group, Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{
		{Topic: "orders", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: offset, Metadata: &metadata}}},
	}}
}

func describeGroup(t *testing.T, address, group string) kmsg.DescribeGroupsResponseGroup {
	t.Helper()
	return ask(t, address, &kmsg.DescribeGroupsRequest{Version: 5, Groups: []string{group}}).(*kmsg.DescribeGroupsResponse).Groups[0]
}

// expectPosition compares offset, leader epoch and metadata of orders/0.
func expectPosition(t *testing.T, address, group, want string) {
	t.Helper()
	res := ask(t, address,
		&kmsg.OffsetFetchRequest{Version: 7, Group: group, Topics: []kmsg.OffsetFetchRequestTopic{{Topic: "orders", Partitions: []int32{0}}}})
	expectCode(t, "fetch", res, nil)
	p := res.(*kmsg.OffsetFetchResponse).Topics[0].Partitions[0]
	if got := fmt.Sprintf("%d %d %s", p.Offset, p.LeaderEpoch, *p.Metadata); got != want {
		t.Errorf("the position of %s is %q, want %q", group, got, want)
	}
}

func TestAllVersionsOfAMembership(t *testing.T) {
	t.Parallel()
	s := start(t)
	do(t, s, "TOPIC CREATE orders")
	for v := range int16(10) {
		t.Run(fmt.Sprint(v), func(t *testing.T) {
			t.Parallel()
			c, g := kafkaconn.Dial(t, s.Kafka), fmt.Sprint("g", v)
			expectCode(t, "find", c.Ask(&kmsg.FindCoordinatorRequest{Version: min(v, 4), CoordinatorKey: g, CoordinatorKeys: []string{g}}), nil)
			join := joinRequest(g, "")
			if join.Version, join.ProtocolType = v, "connect"; v >= 4 {
				res := c.Ask(join).(*kmsg.JoinGroupResponse)
				expectCode(t, "first join", res, kerr.MemberIDRequired)
				join.MemberID = res.MemberID
			}
			joined := c.Ask(join).(*kmsg.JoinGroupResponse)
			id := joined.MemberID
			if joined.Generation != 1 || joined.LeaderID != id || !bytes.Equal(joined.Members[0].ProtocolMetadata, join.Protocols[0].Metadata) {
				t.Fatalf("joined as %+v", joined)
			}
			synced := c.Ask(&kmsg.SyncGroupRequest{
				Version: min(v, 5), Group: g, Generation: 1, MemberID: id, ProtocolType: &join.ProtocolType, Protocol: joined.Protocol,
				GroupAssignment: []kmsg.SyncGroupRequestGroupAssignment{{MemberID: id, MemberAssignment: []byte("\xfftasks")}},
			}).(*kmsg.SyncGroupResponse)
			described := c.Ask(&kmsg.DescribeGroupsRequest{Version: min(v, 5), Groups: []string{g}}).(*kmsg.DescribeGroupsResponse).Groups[0].Members[0]
			if string(synced.MemberAssignment) != "\xfftasks" || string(described.MemberAssignment) != "\xfftasks" || described.ClientHost != "/127.0.0.1" {
				t.Fatalf("synced as %+v, described as %+v", synced, described)
			}
			expectCode(t, "heartbeat", c.Ask(&kmsg.HeartbeatRequest{Version: min(v, 4), Group: g, Generation: 1, MemberID: id}), nil)
			commit := commitRequest(g, 7, "")
			commit.Version, commit.MemberID, commit.Generation = max(v, 2), id, 2
			expectCode(t, "commit of another generation", c.Ask(commit), kerr.IllegalGeneration)
			commit.Generation = 1
			expectCode(t, "commit", c.Ask(commit), nil)
			fetched := c.Ask(&kmsg.OffsetFetchRequest{
				Version: max(v, 2), Group: g, Groups: []kmsg.OffsetFetchRequestGroup{{Group: g}},
			}).(*kmsg.OffsetFetchResponse)
			if v < 8 && fetched.Topics[0].Partitions[0].Offset != 7 || v >= 8 && fetched.Groups[0].Topics[0].Partitions[0].Offset != 7 {
				t.Errorf("fetched %+v", fetched)
			}
			remove := &kmsg.DeleteGroupsRequest{Version: min(v, 2), Groups: []string{g}}
			expectCode(t, "delete with a member", c.Ask(remove), kerr.NonEmptyGroup)
			leave := &kmsg.LeaveGroupRequest{Version: min(v, 5), Group: g, MemberID: id, Members: []kmsg.LeaveGroupRequestMember{{MemberID: id}}}
			expectCode(t, "leave", c.Ask(leave), nil)
			expectCode(t, "delete", c.Ask(remove), nil)
			expectCode(t, "leave again", c.Ask(leave), kerr.UnknownMemberID)
			expectCode(t, "delete again", c.Ask(remove), kerr.GroupIDNotFound)
		})
	}
}

func TestGroupWithUnfinishedMessagesOfAnInterestStreamIsNotDeleted(t *testing.T) {
	t.Parallel()
	s := start(t)
	scenario.DeclareStream(t, s, "CREATE", "orders", `"retention":"interest"`)
	expectCode(t, "commit", ask(t, s.Kafka, commitRequest("g", 0, "")), nil)
	fillTopic(t, s.Kafka, "orders", 1, 5)
	remove := &kmsg.DeleteGroupsRequest{Version: 2, Groups: []string{"g"}}
	expectCode(t, "delete with a lag", ask(t, s.Kafka, remove), kerr.InvalidRequest)
	expectCode(t, "commit", ask(t, s.Kafka, commitRequest("g", 5, "")), nil)
	expectCode(t, "delete", ask(t, s.Kafka, remove), nil)
}

func TestPositionsFollowKafkasRules(t *testing.T) {
	t.Parallel()
	s := start(t)
	do(t, s, "TOPIC CREATE orders")
	fillTopic(t, s.Kafka, "orders", 1, 5)
	commit := func(r *kmsg.OffsetCommitRequest, want *kerr.Error) {
		t.Helper()
		expectCode(t, "commit", ask(t, s.Kafka, r), want)
	}
	expectPosition(t, s.Kafka, "g", "-1 -1 ")
	future := commitRequest("g", 99, "beyond the end")
	future.Topics[0].Partitions[0].LeaderEpoch = 1000
	commit(future, nil)
	expectPosition(t, s.Kafka, "g", "99 -1 beyond the end")
	repeated := commitRequest("g", 7, strings.Repeat("x", 4096))
	repeated.Topics[0].Partitions = append(make([]kmsg.OffsetCommitRequestTopicPartition, 10_000), repeated.Topics[0].Partitions...)
	commit(repeated, nil)
	expectPosition(t, s.Kafka, "g", "7 0 "+strings.Repeat("x", 4096))
	mixed := commitRequest("g", 3, "back")
	mixed.Topics[0].Partitions = append(mixed.Topics[0].Partitions, kmsg.OffsetCommitRequestTopicPartition{Partition: 1})
	commit(mixed, kerr.UnknownTopicOrPartition)
	commit(commitRequest("g", 4, strings.Repeat("x", 4097)), kerr.OffsetMetadataTooLarge)
	commit(commitRequest("", 4, ""), kerr.InvalidGroupID)
	do(t, s, "GROUP CREATE orders:workers share=records ack=none")
	commit(commitRequest("orders:workers", 4, ""), kerr.InconsistentGroupProtocol)
	expectPosition(t, s.Kafka, "orders:workers", "0 -1 ")
	expectCode(t, "an empty transactional id", ask(t, s.Kafka, &kmsg.FindCoordinatorRequest{Version: 3, CoordinatorType: 1}), kerr.InvalidRequest)
	expectCode(t, "share group", ask(t, s.Kafka, &kmsg.FindCoordinatorRequest{Version: 3, CoordinatorType: 2}), kerr.InvalidRequest)

	remove := func(group string, want *kerr.Error) {
		t.Helper()
		expectCode(t, "delete in "+group, ask(t, s.Kafka, &kmsg.OffsetDeleteRequest{Group: group, Topics: []kmsg.OffsetDeleteRequestTopic{
			{Topic: "orders", Partitions: []kmsg.OffsetDeleteRequestTopicPartition{{}}},
		}}), want)
	}
	remove("unused", kerr.GroupIDNotFound)
	commit(commitRequest("unused", 1, ""), nil)
	remove("unused", nil)
	expectCode(t, "join", ask(t, s.Kafka, joinRequest("active", "")), nil)
	remove("active", kerr.GroupSubscribedToTopic)
	expectPosition(t, s.Kafka, "active", "-1 -1 ")

	s.Kill()
	s.Restart()
	expectPosition(t, s.Kafka, "g", "3 0 back")
	harness.Eventually(t, "the group without positions is deleted", func() bool { return describeGroup(t, s.Kafka, "unused").State == "Dead" })

	saved, other := filepath.Join(t.TempDir(), "saved"), start(t)
	shell(t, s, "trunkline backup "+saved+" > /dev/null && echo ok", "ok")
	shell(t, other, "trunkline restore "+saved+" > /dev/null && echo ok", "ok")
	expectPosition(t, other.Kafka, "g", "3 -1 back")
	do(t, s, "GROUP SEEK g orders/0@1")
	expectPosition(t, s.Kafka, "g", "1 -1 ")
}

func TestWorkQueueDeletesJobsCommittedByKafkaClients(t *testing.T) {
	t.Parallel()
	s := start(t)
	nc, err := nats.Connect(s.Client)
	must(t, err)
	defer nc.Close()
	js, err := nc.JetStream()
	must(t, err)
	_, err = js.AddStream(&nats.StreamConfig{Name: "orders", Subjects: []string{"job"}, Retention: nats.WorkQueuePolicy})
	must(t, err)
	for range 5 {
		_, err = js.Publish("job", nil)
		must(t, err)
	}
	expectCode(t, "commit beyond the end", ask(t, s.Kafka, commitRequest("g", 6, "")), kerr.OffsetOutOfRange)
	expectCode(t, "commit", ask(t, s.Kafka, commitRequest("g", 3, "")), nil)
	harness.Eventually(t, "two jobs are left", func() bool {
		info, err := js.StreamInfo("orders")
		return err == nil && info.State.Msgs == 2
	})
}

func TestSubOfAGroupExitsBeforeTrailingMarkers(t *testing.T) {
	t.Parallel()
	s := start(t)
	do(t, s, "TOPIC CREATE orders")
	do(t, s, "GROUP CREATE orders:workers share=records ack=none")
	c := newClient(t, s.Kafka, kgo.TransactionalID("writer"))
	for _, commit := range []kgo.TransactionEndTry{kgo.TryCommit, kgo.TryAbort} {
		must(t, c.BeginTransaction())
		must(t, c.ProduceSync(patient(t), &kgo.Record{Topic: "orders", Value: []byte("a")}).FirstErr())
		must(t, c.EndTransaction(patient(t), commit))
	}
	for _, name := range []string{"billing", "orders:workers"} {
		shell(t, s, "echo lines=$(trunkline sub orders --exit --group "+name+" | wc -l).", "lines=1.")
		shell(t, s, "trunkline group lag "+name, "lag 0")
	}
}
