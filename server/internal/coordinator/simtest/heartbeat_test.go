package simtest

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// kafkaGroup is the group billing, beside a topic orders with two partitions of three records.
type kafkaGroup struct {
	*testing.T
	cluster *testcluster.Cluster
	broker  *testcluster.Broker // the coordinator
}

func runKafkaGroup(t *testing.T, brokers int, test func(*kafkaGroup), config ...string) {
	sim.Run(t, func(t *testing.T) {
		options := scenario.Options(brokers, config...)
		options.Kafka = true
		g := &kafkaGroup{T: t, cluster: sim.Start(t, options)}
		g.cluster.CreateTopic("orders", "partitions=2")
		g.broker = g.cluster.Broker(1)
		for i := range 6 {
			g.command(testcluster.Produce(fmt.Sprint("orders/", i%2), testcluster.Batch("x")))
		}
		g.command("GROUP CREATE billing")
		g.broker = scenario.Coordinator(t, g.cluster.Brokers, "billing")
		test(g)
	})
}

func (g *kafkaGroup) command(line string) {
	g.Helper()
	scenario.Ask(g.T, g.broker, line, "+OK")
}

func (g *kafkaGroup) ask(r kmsg.Request) kmsg.Response {
	nc, err := g.cluster.DialContext(g.Context(), "tcp", g.broker.Kafka)
	scenario.Must(g.T, err)
	defer nc.Close()
	return kafkaconn.New(g.T, nc).Ask(r)
}

func (g *kafkaGroup) expect(r kmsg.Request, want *kerr.Error) kmsg.Response {
	g.Helper()
	res := g.ask(r)
	if got := kerr.TypedErrorForCode(kafkaconn.Code(res)); got != want {
		g.Fatalf("%s: got %v, want %v", kmsg.NameForKey(r.Key()), got, want)
	}
	return res
}

// beat sends the heartbeats of some seconds. Afterwards, each member must have a number of partitions.
func (g *kafkaGroup) beat(partitions int, members ...*kafkaconn.Member) {
	g.Helper()
	for range 5 {
		for _, m := range members {
			m.Follow(g.expect(m.Heartbeat(), nil))
		}
		<-time.After(time.Second)
	}
	for _, m := range members {
		if m.Partitions() != partitions {
			g.Fatalf("%s has %d partitions, want %d", m.ID, m.Partitions(), partitions)
		}
	}
}

func (g *kafkaGroup) wantPosition(m *kafkaconn.Member, partition int32, want int64) {
	g.Helper()
	if got := g.expect(m.Position("orders", partition), nil).(*kmsg.OffsetFetchResponse).Groups[0].Topics[0].Partitions[0].Offset; got != want {
		g.Fatalf("orders/%d has the position %d, want %d", partition, got, want)
	}
}

func kafkaMember(id string) *kafkaconn.Member {
	return &kafkaconn.Member{Group: "billing", ID: id, Topics: []string{"orders"}}
}

func TestKafkaAndTextMembersShareAGroup(t *testing.T) {
	runKafkaGroup(t, 3, func(g *kafkaGroup) {
		anna := kafkaMember("anna")
		g.beat(2, anna)
		g.wantPosition(anna, 0, -1)
		scenario.AwaitAnswer(g.T, g.broker, "GROUP LAG billing", `"member":"anna"`)
		scenario.Ask(g.T, g.broker, "JOIN billing orders member=anna", "-ERR NOT_ALLOWED")
		text := g.broker.Line()
		scenario.Request(g.T, text, "JOIN billing orders session=1h", "+OK …")
		scenario.AwaitAnswer(g.T, g.broker, "GROUP INFO billing", `"state":"Reconciling"`)
		g.beat(1, anna)
		generation := strings.Fields(scenario.Expect(g.T, text, "ASSIGN billing … orders/0@0"))[2]
		g.wantPosition(anna, 1, -1)
		g.expect(anna.Commit("orders", 0, 3), kerr.StaleMemberEpoch)
		g.expect(anna.Commit("orders", 1, 1), nil)
		scenario.Request(g.T, text, "COMMIT billing "+generation+" orders/0@2", "+OK…")
		described := g.expect(&kmsg.ConsumerGroupDescribeRequest{Groups: []string{"billing"}}, nil).(*kmsg.ConsumerGroupDescribeResponse).Groups[0]
		if described.State != "Stable" || len(described.Members) != 2 || len(described.Members[1].Assignment.TopicPartitions) != 1 {
			g.Errorf("described as %+v", described)
		}
		<-time.After(time.Minute)
		scenario.Expect(g.T, text, "ASSIGN billing … orders/1@1")
		g.expect(anna.Heartbeat(), kerr.UnknownMemberID)
		scenario.Must(g.T, text.Conn().Close())
		bert := kafkaMember("bert")
		g.beat(2, bert)
		g.wantPosition(bert, 0, 2)
	})
}

func TestKafkaMembersKeepTheirPartitionsAcrossAFailover(t *testing.T) {
	runKafkaGroup(t, 3, func(g *kafkaGroup) {
		failOver := func() {
			g.cluster.WaitReplicated()
			dead := g.broker
			dead.Kill()
			scenario.Coordinator(g.T, g.cluster.Others(dead), "billing")
			dead.Start()
			g.cluster.WaitReplicated()
			g.broker = scenario.Coordinator(g.T, g.cluster.Brokers, "billing")
		}
		anna, bert := kafkaMember("anna"), kafkaMember("bert")
		g.beat(2, anna)
		g.expect(anna.Commit("orders", 0, 1), nil)
		g.beat(0, bert)
		g.expect(anna.Heartbeat(), nil) // the answer with the revocation is lost
		failOver()
		g.beat(0, bert)
		g.expect(anna.Commit("orders", 0, 2), nil)
		g.beat(1, anna, bert)
		before := []kafkaconn.Member{*anna, *bert}
		failOver()
		g.beat(1, anna, bert)
		if after := []kafkaconn.Member{*anna, *bert}; !reflect.DeepEqual(before, after) {
			g.Errorf("%+v have become %+v", before, after)
		}
		g.wantPosition(bert, 0, 2)
		g.wantPosition(anna, 1, -1)
	})
}

func TestKafkaSubscriptionFollowsTopics(t *testing.T) {
	runKafkaGroup(t, 1, func(g *kafkaGroup) {
		anna := &kafkaconn.Member{Group: "billing", ID: "anna", Regex: new("ord|eu|eu-.")}
		g.beat(0, anna)
		g.command("TOPIC CREATE eu-1")
		g.beat(1, anna)
		g.expect(kafkaconn.CreatePartitions("eu-1", 3), nil)
		g.beat(3, anna)
		anna.Topics = []string{"later", "orders", ">"}
		g.beat(5, anna)
		g.command("TOPIC CREATE later")
		g.beat(6, anna)
		g.command("TOPIC DELETE eu-1")
		g.beat(3, anna)
		g.command("TOPIC CREATE eu-1")
		g.beat(4, anna)
		anna.Topics = []string{}
		g.beat(1, anna)
		g.expect(anna.Leave(), nil)
		<-time.After(time.Second)
		scenario.AwaitAnswer(g.T, g.broker, "COMMITTED billing", `"partitions":[]`)
	})
}

func TestKafkaCommitForADeletedTopicSkipsNothingInTheNext(t *testing.T) {
	runKafkaGroup(t, 1, func(g *kafkaGroup) {
		anna := kafkaMember("anna")
		g.beat(2, anna)
		g.command("TOPIC DELETE orders")
		g.command("TOPIC CREATE orders")
		g.command(testcluster.Produce("orders/0", testcluster.Batch("x")))
		g.expect(anna.Commit("orders", 0, 1), kerr.UnknownTopicOrPartition)
		g.broker.Kill()
		g.broker.Start()
		<-time.After(3 * time.Second)
		anna.Follow(g.expect(anna.Heartbeat(), nil))
		g.expect(anna.Commit("orders", 0, 1), kerr.UnknownTopicOrPartition) // at the revocation
		if anna.Partitions() != 0 {
			g.Error("the member gets the new topic before it has released the old one")
		}
		g.beat(1, anna)
		g.wantPosition(anna, 0, -1)
		g.expect(anna.Commit("orders", 0, 1), nil)
	})
}

func TestStaticKafkaMemberReturnsToItsPartitions(t *testing.T) {
	runKafkaGroup(t, 1, func(g *kafkaGroup) {
		first, next, other := kafkaMember("first"), kafkaMember("next"), kafkaMember("other")
		first.Instance = new("pod")
		next.Instance = first.Instance
		g.beat(1, first, other)
		g.expect(next.Heartbeat(), kerr.UnreleasedInstanceID)
		g.expect(first.Leave(), nil)
		g.broker.Kill()
		g.broker.Start()
		scenario.AwaitAnswer(g.T, g.broker, "GROUP INFO billing", `"id":"first","connected":false`)
		g.beat(1, other)
		g.beat(1, next)
		g.expect(first.Heartbeat(), kerr.FencedInstanceID)
		g.expect(&kmsg.LeaveGroupRequest{Version: 5, Group: "billing", Members: []kmsg.LeaveGroupRequestMember{{InstanceID: next.Instance}}}, nil)
		g.beat(2, other)
	})
}

func TestKafkaMemberWaitsForAPendingPosition(t *testing.T) {
	runKafkaGroup(t, 1, func(g *kafkaGroup) {
		anna, bert := kafkaMember("anna"), kafkaMember("bert")
		g.beat(2, anna)
		tx := kafkaconn.Transaction{ID: "copier", NewEpochs: true}
		g.expect(&kmsg.FindCoordinatorRequest{Version: 3, CoordinatorKey: tx.ID, CoordinatorType: 1}, nil)
		tx.Follow(g.expect(tx.Init(time.Hour), nil))
		stage := tx.CommitOffset("billing", "orders", 2)
		stage.MemberID = anna.ID
		stage.Generation = anna.Epoch - 1
		g.expect(stage, kerr.IllegalGeneration)
		stage.Generation = anna.Epoch
		g.expect(stage, nil)
		g.expect(anna.Position("orders", 0), kerr.UnstableOffsetCommit)
		g.expect(anna.Leave(), nil)
		g.beat(1, bert)
		g.expect(stage, kerr.UnknownMemberID)
		g.expect(tx.End(true), nil)
		g.beat(2, bert)
		g.wantPosition(bert, 0, 2)
	})
}

func TestForcedSeekAndDeletionMakeKafkaMembersJoinAgain(t *testing.T) {
	runKafkaGroup(t, 1, func(g *kafkaGroup) {
		anna := kafkaMember("anna")
		g.beat(2, anna)
		scenario.Ask(g.T, g.broker, "GROUP SEEK billing orders/0@1", "-ERR GROUP_ACTIVE")
		scenario.Ask(g.T, g.broker, "GROUP SEEK billing orders/0@1 force=true", "DATA")
		late := anna.Commit("orders", 0, 3)
		g.expect(late, kerr.UnknownMemberID)
		g.expect(anna.Heartbeat(), kerr.FencedMemberEpoch)
		anna = kafkaMember("anna")
		g.beat(2, anna)
		g.expect(late, kerr.StaleMemberEpoch)
		g.wantPosition(anna, 0, 1)
		scenario.Ask(g.T, g.broker, "GROUP DELETE billing", "-ERR GROUP_ACTIVE")
		g.command("GROUP DELETE billing force=true")
		g.expect(anna.Heartbeat(), kerr.UnknownMemberID)
		g.beat(2, kafkaMember("anna"))
		<-time.After(3 * time.Minute)
		scenario.Ask(g.T, g.broker, "GROUP INFO billing", "-ERR UNKNOWN_GROUP")
	})
}

func TestFullDiskStopsOnlyChangesOfKafkaMembers(t *testing.T) {
	runKafkaGroup(t, 1, func(g *kafkaGroup) {
		anna, bert := kafkaMember("anna"), kafkaMember("bert")
		bert.Topics = manyTopics(5000) // more than the segment has allocated
		g.beat(2, anna)
		free := g.broker.FillDisk(0)
		g.expect(bert.Heartbeat(), kerr.CoordinatorNotAvailable)
		g.beat(2, anna)
		free()
		g.beat(2, anna)
		bert.Topics = anna.Topics
		g.beat(1, anna, bert)
	})
}

func manyTopics(n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprintf("%0200d", i))
	}
	return names
}

func TestKafkaMembersAreRefusedWithTheReason(t *testing.T) {
	runKafkaGroup(t, 1, func(g *kafkaGroup) {
		join := &kmsg.JoinGroupRequest{
			Version: 3, Group: "old", SessionTimeoutMillis: 60_000, RebalanceTimeoutMillis: 60_000, ProtocolType: "consumer",
			Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range"}},
		}
		g.expect(join, nil)
		g.command("GROUP CREATE orders:workers share=records ack=none")
		for reason, row := range map[string]struct {
			change func(*kafkaconn.Member)
			want   *kerr.Error
		}{
			"classic protocol":        {func(m *kafkaconn.Member) { m.Group = "old" }, kerr.CoordinatorLoadInProgress},
			"share=records":           {func(m *kafkaconn.Member) { m.Group = "orders:workers" }, kerr.InvalidRequest},
			"printable":               {func(m *kafkaconn.Member) { m.ID = "a\n" }, kerr.InvalidRequest},
			"must have topics":        {func(m *kafkaconn.Member) { m.Topics = nil }, kerr.InvalidRequest},
			"uniform or range":        {func(m *kafkaconn.Member) { m.Assignor = new("sticky") }, kerr.UnsupportedAssignor},
			"repetitions":             {func(m *kafkaconn.Member) { m.Regex = new(strings.Repeat(".{1000}", 20)) }, kerr.InvalidRegularExpression},
			"RE2":                     {func(m *kafkaconn.Member) { m.Regex = new("(") }, kerr.InvalidRegularExpression},
			"4096 bytes":              {func(m *kafkaconn.Member) { m.Regex = new(strings.Repeat("a", 5000)) }, kerr.InvalidRegularExpression},
			"fewer members or topics": {func(m *kafkaconn.Member) { m.Topics = manyTopics(30_000) }, kerr.GroupMaxSizeReached},
		} {
			m := kafkaMember("anna")
			row.change(m)
			if got := *g.expect(m.Heartbeat(), row.want).(*kmsg.ConsumerGroupHeartbeatResponse).ErrorMessage; !strings.Contains(got, reason) {
				g.Errorf("%q lacks %q", got, reason)
			}
		}
		anna := kafkaMember("anna")
		g.beat(2, anna)
		join.Group = "billing"
		g.expect(join, kerr.CoordinatorLoadInProgress)
		g.expect(anna.Leave(), nil)
		g.expect(join, nil)
		g.expect(&kmsg.ConsumerGroupDescribeRequest{Groups: []string{"billing"}}, kerr.GroupIDNotFound)
	})
}

func TestKafkaSubscriptionsCountAgainstTheBudget(t *testing.T) {
	runKafkaGroup(t, 1, func(g *kafkaGroup) {
		fill := func() {
			for n := 0; ; n++ {
				m := &kafkaconn.Member{Group: "billing", ID: fmt.Sprint("m", n), Topics: manyTopics(1000)}
				if kafkaconn.Code(g.ask(m.Heartbeat())) == 0 {
					continue
				}
				g.expect(m.Heartbeat(), kerr.CoordinatorNotAvailable)
				if n < 2 {
					g.Fatalf("there is room for only %d members", n)
				}
				return
			}
		}
		fill()
		<-time.After(time.Minute)
		fill()
		g.command("GROUP DELETE billing force=true")
		fill()
	}, "limits: {pending: 2MiB, pending_total: 5MiB}")
}

func TestStaticKafkaMemberSwitchesItsProtocolInBothDirections(t *testing.T) {
	runKafkaGroup(t, 1, func(g *kafkaGroup) {
		join := &kmsg.JoinGroupRequest{
			Version: 5, Group: "billing", InstanceID: new("pod"), SessionTimeoutMillis: 600_000, RebalanceTimeoutMillis: 600_000,
			ProtocolType: "consumer", Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range"}},
		}
		g.expect(join, nil)
		for _, crashes := range []bool{false, true} {
			anna, bert := kafkaMember("anna"), kafkaMember("bert")
			anna.Instance = join.InstanceID
			g.expect(bert.Heartbeat(), kerr.CoordinatorLoadInProgress)
			g.beat(1, anna, bert)
			g.expect(bert.Leave(), nil)
			g.expect(join, kerr.CoordinatorLoadInProgress)
			g.beat(2, anna)
			if crashes {
				<-time.After(5 * time.Second)
			} else {
				g.expect(anna.Leave(), nil)
			}
			g.expect(join, nil)
		}
	})
}

func TestNewTopicTakesNoPartitionFromMembersWithPatterns(t *testing.T) {
	runKafkaGroup(t, 1, func(g *kafkaGroup) {
		anna := &kafkaconn.Member{Group: "billing", ID: "anna", Regex: new("orders.*")}
		bert := &kafkaconn.Member{Group: "billing", ID: "bert", Regex: new("ord.*")}
		g.beat(1, anna, bert)
		before := anna.Owned[0]
		g.command("TOPIC CREATE orders2 partitions=4")
		g.beat(3, anna)
		g.beat(3, bert)
		if !reflect.DeepEqual(anna.Owned[0], before) {
			g.Errorf("%v has become %v", before, anna.Owned)
		}
	})
}

func TestGroupConfigurationSetsTheSessionOfKafkaMembers(t *testing.T) {
	const session, set = "consumer.session.timeout.ms", kmsg.IncrementalAlterConfigOpSet
	runKafkaGroup(t, 3, func(g *kafkaGroup) {
		wantSession := func(group, want string) {
			g.Helper()
			res := g.expect(kafkaconn.DescribeConfigs(kmsg.ConfigResourceTypeGroupConfig, group, session), nil)
			if got := *res.(*kmsg.DescribeConfigsResponse).Resources[0].Configs[0].Value; got != want {
				g.Errorf("%s has the session %s, want %s", group, got, want)
			}
		}
		anna, bert := kafkaMember("anna"), kafkaMember("bert")
		g.beat(1, anna, bert)
		coordinator := g.broker
		g.broker = g.cluster.Others(coordinator)[0]
		for _, name := range []string{"billing", "not yet"} {
			for _, bad := range []string{session + "=0", session + "=1m", session + "=1000", "share.isolation.level=1"} {
				g.expect(kafkaconn.ChangeGroupConfigs(name, set, bad), kerr.InvalidConfig)
			}
			change := kafkaconn.ChangeGroupConfigs(name, set, session+"=60000", "consumer.heartbeat.interval.ms=5000")
			change.ValidateOnly = true
			g.expect(change, nil)
			wantSession(name, "45000")
			change.ValidateOnly = false
			g.expect(change, nil)
			wantSession(name, "60000")
		}
		g.broker = coordinator
		if got := g.expect(bert.Heartbeat(), nil).(*kmsg.ConsumerGroupHeartbeatResponse).HeartbeatIntervalMillis; got != 5000 {
			g.Errorf("the interval is %d ms", got)
		}
		for range 12 {
			g.beat(1, anna)
		}
		g.beat(2, anna)
		g.expect(kafkaconn.ChangeGroupConfigs("billing", kmsg.IncrementalAlterConfigOpDelete, session), nil)
		wantSession("billing", "45000")
	})
}
