package doctor

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/answer"
)

func TestKafkaWarnsOfAnAddressThatCannotBeReached(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	ended, cancel := context.WithCancel(t.Context()) // makes the connection fail
	cancel()
	for _, row := range []struct {
		ctx    context.Context
		inside bool
		want   string
	}{{t.Context(), false, "are sent to"}, {ended, false, "cannot reach"}, {ended, true, "are sent to"}} {
		var d Report
		if !row.inside {
			d.network = struct{ Network }{} // this check dials by itself
		}
		d.kafka(row.ctx, []answer.ClusterBroker{{State: answer.StateRunning, Kafka: l.Addr().String()}, {State: answer.StateRunning}})
		if len(d.findings) != 1 || !strings.Contains(fmt.Sprint(d.findings), row.want) {
			t.Errorf("got %v, want %q", d.findings, row.want)
		}
	}
}

func TestExamineKafkaComparesEveryPort(t *testing.T) {
	for second, want := range map[string]string{"localhost:2": "[]", "": "only 1 of 2 Kafka ports", "localhost:1": "both send Kafka clients to localhost:1"} {
		faults := ExamineKafka(&answer.Cluster{Brokers: []answer.ClusterBroker{
			{Broker: answer.Broker{ID: 1, Host: "a"}, State: answer.StateRunning, Kafka: "a:9092", KafkaMore: "localhost:1"},
			{Broker: answer.Broker{ID: 2, Host: "b"}, State: answer.StateRunning, Kafka: "b:9092", KafkaMore: second},
		}})
		if got := fmt.Sprint(faults); !strings.Contains(got, want) {
			t.Errorf("%q: %s, want %s", second, got, want)
		}
	}
}

func TestExamineKafkaFindsBrokersWithoutFollowerFetching(t *testing.T) {
	for want, second := range map[string]answer.ClusterBroker{
		"[]":                                  {Rack: "b", FollowerFetch: true},
		"broker 2 lacks kafka.follower_fetch": {Rack: "b"},
		"broker 2 has kafka.follower_fetch but no rack": {FollowerFetch: true},
	} {
		first := answer.ClusterBroker{Broker: answer.Broker{ID: 1}, State: answer.StateRunning, Kafka: "a:9092", Rack: "a", FollowerFetch: true}
		second.ID = 2
		second.State = answer.StateRunning
		second.Kafka = "b:9092"
		if got := fmt.Sprint(ExamineKafka(&answer.Cluster{Brokers: []answer.ClusterBroker{first, second}})); !strings.Contains(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
