package table

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/doctor"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

func describe(c *answer.Cluster) string {
	var b strings.Builder
	Printer{Out: &b}.Cluster(c, "--json")
	return b.String()
}

func member(id int32, host, state string) answer.ClusterBroker {
	b := answer.ClusterBroker{Broker: answer.Broker{ID: id, Host: host, Port: 8765}, State: state, Partitions: 2, Version: "v1"}
	if state != answer.StateRunning {
		b.Reason = "EOF"
	}
	return b
}

func offline(id partition.ID, leader int32) answer.OfflinePartition {
	return answer.OfflinePartition{Topic: "t", Partition: id, Leader: leader, Reason: fmt.Sprintf("partition t/%d is offline: gone", id)}
}

func TestClusterShowsBrokersAndOfflinePartitions(t *testing.T) {
	two := int32(2)
	unknown := member(3, "", "down")
	unknown.Port, unknown.Version = 0, ""
	for _, tc := range []struct {
		name string
		in   answer.Cluster
		want string
	}{
		{"one server", answer.Cluster{ID: "c", Brokers: []answer.ClusterBroker{member(1, "127.0.0.1", "running")}},
			"standalone server, id c\n" +
				"BROKER  ADDRESS         STATE    PARTITIONS  VERSION\n" +
				"1       127.0.0.1:8765  running  2           v1\n"},
		{"no controller", answer.Cluster{ID: "c", Level: 1, Brokers: []answer.ClusterBroker{member(1, "a", "running")}},
			"cluster c, no controller now\n" +
				"BROKER  ADDRESS  STATE    PARTITIONS  VERSION\n" +
				"1       a:8765   running  2           v1\n"},
		{"a broker down", answer.Cluster{ID: "c", Level: 1, Controller: &two, Brokers: []answer.ClusterBroker{member(2, "b", "running"), unknown},
			Offline: []answer.OfflinePartition{offline(4, 3)}},
			"cluster c, controller: broker 2\n" +
				"BROKER  ADDRESS  STATE    PARTITIONS  VERSION\n" +
				"2       b:8765   running  2           v1\n" +
				"3       unknown  down     2           unknown\n" +
				"broker 3 is down: EOF\n" +
				"\n" +
				"OFFLINE  LEADER  REASON\n" +
				"t/4      3       gone\n"},
		{"no metadata store", answer.Cluster{
			ID: "c", Level: 1, Controller: &two, Brokers: []answer.ClusterBroker{member(2, "b", "running")},
			MetadataError: "ZooKeeper does not answer",
		},
			"cluster c, controller: broker 2\n" +
				"BROKER  ADDRESS  STATE    PARTITIONS  VERSION\n" +
				"2       b:8765   running  2           v1\n" +
				"topics cannot be created or changed now: ZooKeeper does not answer\n"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			if got := describe(&tc.in); got != tc.want {
				t.Errorf("got\n%swant\n%s", got, tc.want)
			}
		})
	}
}

func TestClusterListsVoters(t *testing.T) {
	c := answer.Cluster{Level: 1}
	for i, state := range []string{"running", "", "down", "joining"} {
		c.Brokers = append(c.Brokers, answer.ClusterBroker{Broker: answer.Broker{ID: int32(i + 1)}, Voter: state})
	}
	if got := describe(&c); !strings.HasSuffix(got, "\nvoters: 1, 3 (down), 4 (joining)\n") {
		t.Error(got)
	}
}

func TestExamineKafkaFindsBrokersThatClientsCannotReach(t *testing.T) {
	for second, want := range map[string]string{"b:9092": "", "": "has no Kafka port", "a:9092": "both send", "127.0.0.1:9092": "only its own machine"} {
		c := &answer.Cluster{Brokers: []answer.ClusterBroker{
			{Broker: answer.Broker{ID: 1, Host: "a"}, State: answer.StateRunning, Kafka: "a:9092"},
			{Broker: answer.Broker{ID: 2, Host: "b"}, State: answer.StateRunning, Kafka: second},
			{Broker: answer.Broker{ID: 3}, State: "down"},
		}}
		if got := doctor.ExamineKafka(c); len(got) != min(len(want), 1) || !strings.Contains(fmt.Sprint(got), want) {
			t.Errorf("%q: got %v, want %q", second, got, want)
		}
		if got := describe(c); !strings.Contains(got, "a:9092\n") || !strings.Contains(got, want) {
			t.Errorf("%q: cluster info shows\n%s", second, got)
		}
	}
}
