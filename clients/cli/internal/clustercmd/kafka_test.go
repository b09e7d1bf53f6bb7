package clustercmd

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/doctor"
	"github.com/trunkline-mq/trunkline/protocol/answer"
)

func TestExamineKafkaFindsBrokersThatClientsCannotReach(t *testing.T) {
	for second, want := range map[string]string{"b:9092": "", "": "has no Kafka port", "a:9092": "both send", "127.0.0.1:9092": "only its own machine"} {
		c := &answer.Cluster{Brokers: []answer.ClusterBroker{
			{Broker: answer.Broker{ID: 1, Host: "a"}, State: stateRunning, Kafka: "a:9092"},
			{Broker: answer.Broker{ID: 2, Host: "b"}, State: stateRunning, Kafka: second},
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

func TestKafkaPortsFollowNonDefaultPorts(t *testing.T) {
	usual, other := plan{Brokers: 3, Port: portDefault, Kafka: true}, plan{Brokers: 3, Port: 20000, Kafka: true, OnEtcd: true}
	if got := fmt.Sprint(usual.kafka(3), " ", other.kafka(1), " ", other.ports()); got != "127.0.0.1:9094 127.0.0.1:20008 11" {
		t.Error(got)
	}
}
