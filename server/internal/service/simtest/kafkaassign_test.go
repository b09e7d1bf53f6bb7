package simtest

import (
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func growAssigned(topic string, count int32, replicas ...[]int32) *kmsg.CreatePartitionsRequest {
	r := kafkaconn.CreatePartitions(topic, count)
	for _, brokers := range replicas {
		r.Topics[0].Assignment = append(r.Topics[0].Assignment, kmsg.CreatePartitionsRequestTopicAssignment{Replicas: brokers})
	}
	return r
}

// wantReplicas compares the leader and the replicas of each partition.
func wantReplicas(t *testing.T, b *testcluster.Broker, topic, want string) {
	t.Helper()
	got := ""
	for _, p := range scenario.Placements(t, b, topic) {
		got += fmt.Sprintf("%d%v", p.Leader, p.Replicas)
	}
	if got != want {
		t.Errorf("%s is at %s, want %s", topic, got, want)
	}
}

func TestAssignedPartitionsAreCreatedAndStayOnTheirBrokers(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Kafka: true})
		b := c.Broker(1)
		k := kafkaAt(t, c, b)
		wantKafkaAnswer(t, k, kafkaconn.CreateAssigned("t", []int32{3, 2}, []int32{3, 2}), nil)
		wantKafkaAnswer(t, k, growAssigned("t", 4, []int32{3, 2}, []int32{2, 3}), nil)
		wantKafkaAnswer(t, k, kafkaconn.CreateAssigned("one", []int32{2}, []int32{2}), nil)
		wantKafkaAnswer(t, k, growAssigned("one", 3, []int32{1}), nil)
		scenario.Ask(t, b, "SEND t/3 x", "+OK")
		scenario.Ask(t, b, "SEND one/2 x", "+OK")
		<-time.After(time.Minute) // balancing would begin
		wantReplicas(t, b, "t", "3[3 2]3[3 2]3[3 2]2[2 3]")
		wantReplicas(t, b, "one", "2[2]2[2]1[1]")
	})
}

func TestInvalidAssignmentsAreRefusedAndValidationChangesNothing(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Kafka: true})
		k := kafkaAt(t, c, c.Broker(1))
		wantKafkaAnswer(t, k, kafkaconn.CreateAssigned("t", []int32{1, 2}), nil)
		ask := func(replicas [][]int32, validateOnly bool, want *kerr.Error) {
			t.Helper()
			create := kafkaconn.CreateAssigned("new", replicas...)
			create.ValidateOnly = validateOnly
			wantKafkaAnswer(t, k, create, want)
			grow := growAssigned("t", 3, replicas...)
			grow.ValidateOnly = validateOnly
			wantKafkaAnswer(t, k, grow, want)
		}
		for _, replicas := range [][][]int32{{{1, 2}, {1, 9}}, {{1, 2}, {1, 1}}, {{1, 2}, {1}}, {{}, {}}, {{1, 2, 3, 4}, {1, 2, 3, 4}}} {
			ask(replicas, true, kerr.InvalidReplicaAssignment)
			ask(replicas, false, kerr.InvalidReplicaAssignment)
		}
		ask([][]int32{{1, 2}, {3, 1}}, true, nil)
		wantKafkaAnswer(t, k, growAssigned("t", 3, []int32{1, 2}), kerr.InvalidReplicaAssignment)
		wantKafkaAnswer(t, k, growAssigned("t", 2, []int32{1}), kerr.InvalidReplicaAssignment)
		wantReplicas(t, c.Broker(1), "t", "1[1 2]")
		scenario.Ask(t, c.Broker(1), "TOPIC INFO new", "-ERR UNKNOWN_TOPIC")
	})
}

func TestAssignedBrokerThatFailsKeepsItsReplica(t *testing.T) {
	for name, fail := range map[string]func(*testcluster.Broker) (repair func()){
		"down":        func(b *testcluster.Broker) func() { b.Kill(); <-time.After(time.Minute); return func() { b.Start() } },
		"frozen disk": func(b *testcluster.Broker) func() { return b.FreezeDisk() },
	} {
		t.Run(name, func(t *testing.T) {
			sim.Run(t, func(t *testing.T) {
				o := scenario.Options(4)
				o.Kafka = true
				c := sim.Start(t, o)
				b := c.Broker(1)
				repair := fail(c.Broker(3))
				wantKafkaAnswer(t, kafkaAt(t, c, b), kafkaconn.CreateAssigned("t", []int32{3, 2, 1}), nil)
				wantReplicas(t, b, "t", "2[3 2 1]")
				scenario.Ask(t, b, "SEND t x", "+OK")
				repair()
				scenario.AwaitInSync(t, b, "t", 3)
			})
		})
	}
}

func TestAssignmentOfAUserWhoMayNotReassignDoesNotPauseBalancing(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c, as := startWithRoot(t)
		root := loggedIn(t, c.Broker(1), "root hush")
		root.Ask("USER ADD app password=hush")
		wantAnswer(t, loggedIn(t, c.Broker(1), "root hush"), "ACL ADD app create topic:t", "+OK")
		wantKafkaAnswer(t, as("app", 1), kafkaconn.CreateAssigned("t", []int32{1}, []int32{1}, []int32{1}, []int32{1}), nil)
		<-time.After(time.Minute)
		all := as("root", 1).Ask(kafkaconn.Metadata("t", false)).(*kmsg.MetadataResponse).Topics[0].Partitions
		if all[0].Leader+all[1].Leader+all[2].Leader+all[3].Leader != 6 {
			t.Errorf("the partitions are not spread: %+v", all)
		}
	})
}

func TestAlterLogDirsAcceptsOnlyTheDirectoryOfAPresentOrPlannedReplica(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Kafka: true})
		k := kafkaAt(t, c, c.Broker(1))
		wantKafkaAnswer(t, k, kafkaconn.CreateAssigned("t", []int32{2}, []int32{1}), nil)
		dir := k.Ask(&kmsg.DescribeLogDirsRequest{Version: 4}).(*kmsg.DescribeLogDirsResponse).Dirs[0].Dir
		wantKafkaAnswer(t, k, kafkaconn.AlterLogDir("t", 1, dir), nil)
		wantKafkaAnswer(t, k, kafkaconn.AlterLogDir("t", 1, dir+"2"), kerr.LogDirNotFound)
		wantKafkaAnswer(t, k, kafkaconn.AlterLogDir("t", 0, dir), kerr.ReplicaNotAvailable)
		wantKafkaAnswer(t, k, kafkaconn.AlterLogDir("t", -1, dir), kerr.UnknownTopicOrPartition)
		wantKafkaAnswer(t, k, kafkaconn.AlterLogDir("other", 0, dir), kerr.UnknownTopicOrPartition)
		wantKafkaAnswer(t, k, kafkaconn.Reassign("t", []int32{1}), nil)
		wantKafkaAnswer(t, k, kafkaconn.AlterLogDir("t", 0, dir), nil)
	})
}
