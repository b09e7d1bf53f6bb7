package doctor

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/answer"
)

func TestProvidersAreComparedByIssuerOnEachBroker(t *testing.T) {
	corp := []answer.Provider{{Name: "corp", Issuer: "i", Note: "a key is skipped"}}
	for _, row := range []struct {
		second answer.BrokerProviders
		needed []answer.Provider
		isOpen bool
		want   string
	}{
		{answer.BrokerProviders{Providers: corp}, corp, false, "ok provider corp (i) works on every broker"},
		{answer.BrokerProviders{Providers: corp}, nil, true, "warn there are no users"},
		{answer.BrokerProviders{Providers: corp}, corp, false, "ok provider corp: a key is skipped"},
		{answer.BrokerProviders{}, nil, false, "warn broker 2 lacks provider corp"},
		{answer.BrokerProviders{Error: "timeout"}, corp, false, "fail broker 2 cannot check its identity providers: timeout"},
		{answer.BrokerProviders{Providers: []answer.Provider{{Name: "corp", Issuer: "j"}}}, corp, false, "fail users have identities of provider corp"},
		{answer.BrokerProviders{Providers: []answer.Provider{{Issuer: "i", Problem: "down"}}}, corp, false, "warn broker 2 has a problem"},
		{answer.BrokerProviders{Providers: []answer.Provider{{Issuer: "i", Unusable: true}}}, corp, false, "fail broker 2 cannot check tokens"},
	} {
		var d Report
		row.second.Broker = 2
		brokers := []answer.BrokerProviders{{Broker: 1, Providers: corp}, row.second}
		d.addProviders(&answer.Providers{HasUsers: !row.isOpen, Needed: row.needed, Brokers: brokers})
		got := strings.ToLower(fmt.Sprint(d.Findings()))
		if !strings.Contains(got, row.want) || strings.Contains(got, "broker 2") && strings.Contains(got, "every broker") {
			t.Errorf("got %s, want %s", got, row.want)
		}
	}
}
