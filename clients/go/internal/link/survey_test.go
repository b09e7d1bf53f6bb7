package link

import "testing"

func TestLeadershipIgnoresOutdatedReports(t *testing.T) {
	one, two := Broker{ID: 1}, Broker{ID: 2}
	for name, row := range map[string]struct {
		report Leadership
		want   Broker
	}{
		"higher epoch":                  {Leadership{two, Term{"a", 6}}, two},
		"higher epoch without a leader": {Leadership{Broker{}, Term{"a", 6}}, Broker{}},
		"lower epoch":                   {Leadership{two, Term{"a", 4}}, one},
		"same epoch without an address": {Leadership{Broker{}, Term{"a", 5}}, one},
		"topic was created again":       {Leadership{two, Term{"b", 0}}, two},
	} {
		l := Leadership{one, Term{"a", 5}}
		if l.Update(row.report); l.Leader != row.want {
			t.Errorf("%s: the leader is %v, want %v", name, l.Leader, row.want)
		}
	}
}

func TestKnownKeepsAddressesWhenABrokerReportsOnlyItself(t *testing.T) {
	var o Options
	o.Known.Set("c", []string{"one", "two"})
	o.Known.Read([]byte(`{"connect_urls":["one"],"trunkline":{"cluster":"c"}}`))
	if got := o.servers(); len(got) != 2 {
		t.Error(got)
	}
}
