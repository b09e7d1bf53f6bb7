package cluster

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/internal/rules/switchover"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// bridgedServer has a bridge to itself, which imports a core subject and a stream, and exports a topic.
type bridgedServer struct {
	*testing.T
	server   *testcluster.Broker
	link     switchover.Link
	source   *nats.Conn
	exported *nats.Subscription
}

func withBridgedServer(t *testing.T, role switchover.Role, test func(s *bridgedServer)) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Alone: true})
		s := &bridgedServer{T: t, server: c.Brokers[0]}
		js, _ := scenario.CreateStream(t, s.server, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}})
		scenario.Publish(t, js, "s.a", "streamed")
		c.CreateTopic("out", "partitions=1")
		scenario.Publish(t, js, "out", "exported")
		s.source = scenario.DialNATS(t, s.server)
		var err error
		s.exported, err = s.source.SubscribeSync("_INBOX.out")
		scenario.Must(t, err)
		s.setRole(role)
		sim.Reload(c, fmt.Sprintf(`bridges: [{name: b, nats: %q, import: [{subject: _INBOX.in, to: core}, {stream: S, to: streamed}],
  export: [{topic: out, subject: _INBOX.out, start: earliest}]}]`, s.server.Address))
		defer sim.Reload(c, "{}") // nats.go stops the fake clock while it reconnects to a stopping source
		<-time.After(5 * time.Second)
		test(s)
	})
}

func (s *bridgedServer) setRole(role switchover.Role) {
	change := mirroring.LinkChange{Mirror: "m", Before: s.link}
	s.link.Role = role
	change.Link = s.link
	text, _ := json.Marshal(change)
	scenario.Ask(s.T, s.server, fmt.Sprintf("RESTORE %s 0 %d\r\n%s", mirroring.StepLink, len(text), text), "+OK")
}

// publish sends the numbers [from, to) to the imported core subject, ten per second.
func (s *bridgedServer) publish(from, to int) {
	for i := from; i < to; i++ {
		scenario.Must(s.T, s.source.Publish("_INBOX.in", fmt.Append(nil, i)))
		<-time.After(100 * time.Millisecond)
	}
}

// wantFlows checks the state of all flows after they have had time to notice a change.
func (s *bridgedServer) wantFlows(state, reason string, dropped int64) {
	s.Helper()
	<-time.After(15 * time.Second)
	var b answer.Bridge
	scenario.Must(s.T, s.server.Query("BRIDGE INFO b", &b))
	for _, f := range b.Flows {
		if b.State != state || f.State != state || !strings.Contains(f.LastError, reason) || f.GivenUp > 0 {
			s.Errorf("want the state %s with the reason %q, got %+v", state, reason, f)
		}
	}
	if got := b.Flows[0].Dropped; got != dropped {
		s.Errorf("%d core messages are counted as lost, want %d", got, dropped)
	}
}

func (s *bridgedServer) wantCopies(core string, exported int) {
	s.Helper()
	got := fmt.Sprint(scenario.FetchValues(s.T, s.server, "core"), scenario.FetchValues(s.T, s.server, "streamed"))
	if n, _, _ := s.exported.Pending(); got != core+" [streamed]" || n != exported {
		s.Errorf("%s is imported, and %d records are exported; want %s and %d", got, n, core, exported)
	}
}

func TestBridgeOfAStandbyStartsAtThePromotion(t *testing.T) {
	withBridgedServer(t, switchover.Standby, func(s *bridgedServer) {
		s.publish(0, 2)
		s.wantFlows("standby", "until this cluster is promoted", 0)
		names := scenario.Query(s.server, "TOPIC LIST") + scenario.Query(s.server, "GROUP LIST")
		if n, _, _ := s.exported.Pending(); n > 0 || strings.Contains(names, "core") || strings.Contains(names, "bridge") {
			s.Errorf("the standby has exported %d records, and has %s", n, names)
		}
		s.setRole(switchover.Primary)
		s.wantFlows("running", "", 0)
		s.publish(2, 4)
		s.wantCopies("[2 3]", 1)
	})
}

func TestBridgeLosesNothingInAnAbandonedSwitchover(t *testing.T) {
	withBridgedServer(t, switchover.Primary, func(s *bridgedServer) {
		s.publish(0, 2)
		s.setRole(switchover.Fenced)
		s.publish(2, 15)
		s.wantFlows("standby", "has fenced this cluster", 0)
		s.wantCopies("[0 1]", 1)
		s.setRole(switchover.Primary)
		s.publish(15, 17)
		s.wantFlows("running", "", 0)
		s.wantCopies("[0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16]", 1)
	})
}

func TestBridgeOfADemotedClusterCountsItsCoreMessagesAsLost(t *testing.T) {
	withBridgedServer(t, switchover.Primary, func(s *bridgedServer) {
		s.publish(0, 1)
		s.setRole(switchover.Fenced)
		s.publish(1, 6)
		s.setRole(switchover.Rejoining)
		s.wantFlows("standby", "until this cluster is promoted", 5)
		s.setRole(switchover.Primary)
		s.wantFlows("running", "", 5)
		s.wantCopies("[0]", 1)
	})
}
