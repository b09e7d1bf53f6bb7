package doctor

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// fixedSource answers every request with one value.
type fixedSource struct{ result any }

func (s fixedSource) Ask(context.Context, request.Admin) (any, error) { return s.result, nil }

// fixedNetwork is connected to broker 1, and finds the same server at every address.
type fixedNetwork struct{ other Source }

func (fixedNetwork) IsSource(broker int32) bool { return broker == 1 }
func (n fixedNetwork) At(string) Source         { return n.other }

func TestChecksNameRunningBrokersThatDoNotAnswer(t *testing.T) {
	cluster := &answer.Cluster{ID: "c", Level: 11, Brokers: []answer.ClusterBroker{
		{Broker: answer.Broker{ID: 1, Port: 1}, State: answer.StateRunning},
		{Broker: answer.Broker{ID: 2, Port: 2}, State: answer.StateDown},
		{Broker: answer.Broker{ID: 3, Port: 3}, State: answer.StateRunning},
	}}
	const damage = "not checked: corrupt records on broker 3: "
	for name, tc := range map[string]struct {
		other Source
		want  []string // the beginnings of the findings
	}{
		"reached":       {fixedSource{cluster}, []string{"3 brokers", "1"}},
		"other cluster": {fixedSource{answer.Cluster{ID: "d"}}, []string{damage + "its address", "3 brokers", "1"}},
		"no answer":     {failingSource{errcode.New(errcode.Timeout, "failed", "")}, []string{damage, "3 brokers", "not checked: the bridges on broker 3: "}},
	} {
		t.Run(name, func(t *testing.T) {
			d := Report{source: fixedSource{answer.Bridges{Bridges: []answer.Bridge{{Name: "b"}}}}, network: fixedNetwork{tc.other}}
			d.eachBroker(t.Context(), cluster)
			d.members = cluster.Brokers
			d.bridges(t.Context())
			if !slices.EqualFunc(d.findings, tc.want, func(f answer.Finding, want string) bool { return strings.HasPrefix(f.What, want) }) {
				t.Errorf("got %+v", d.findings)
			}
		})
	}
}
