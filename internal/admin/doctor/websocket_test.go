package doctor

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/answer"
)

func TestExamineWebSocketFindsBrokersThatClientsCannotReach(t *testing.T) {
	for second, want := range map[string]string{"b:1": "", "": "broker 2 has no WebSocket port", "127.0.0.1:1": "only its own machine"} {
		got := examineWebSocket(&answer.Cluster{Brokers: []answer.ClusterBroker{
			{Broker: answer.Broker{ID: 1, Host: "a"}, State: answer.StateRunning, WebSocket: "a:1"},
			{Broker: answer.Broker{ID: 2, Host: "b"}, State: answer.StateRunning, WebSocket: second},
		}})
		if len(got) != min(len(want), 1) || !strings.Contains(fmt.Sprint(got), want) {
			t.Errorf("%q: got %v, want %q", second, got, want)
		}
	}
}
