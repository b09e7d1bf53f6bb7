package live

import "testing"

type sink struct{}

func (sink) Deliver(*Message) bool { return true }

func TestServedSubjects(t *testing.T) {
	for _, tc := range []struct {
		name    string
		options Options
		request string // sent before the check
		want    bool
	}{
		{"queue group", Options{Pattern: "jobs.a", QueueGroup: "workers"}, "", true},
		{"queue group with a wildcard", Options{Pattern: "jobs.*", QueueGroup: "workers"}, "", true},
		{"queue group for everything", Options{Pattern: ">", QueueGroup: "workers"}, "", false},
		{"plain subscription", Options{Pattern: "jobs.a"}, "", false},
		{"service", Options{Pattern: "jobs.a"}, "jobs.a", true},
		{"service for several subjects", Options{Pattern: "jobs.*"}, "jobs.b", true},
		{"subscription that watches", Options{Pattern: ">"}, "jobs.a", false},
		{"other subject", Options{Pattern: "jobs.b", QueueGroup: "workers"}, "", false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			r := NewRouter()
			tc.options.Subscriber = sink{}
			s := NewSub(tc.options)
			r.Add(s)
			if tc.request != "" {
				r.Publish(&Cache{}, &Message{Subject: []byte(tc.request), Reply: []byte("_INBOX.a")})
			}
			var served Served
			for range 2 { // the second time from memory
				if got := served.Is(r, []byte("jobs.a")); got != tc.want {
					t.Errorf("got %t", got)
				}
			}
			r.Remove(s)
			if served.Is(r, []byte("jobs.a")) {
				t.Error("served without a subscription")
			}
		})
	}
}

func TestUnheardIsTrueOnlyWithoutMatchingSubscription(t *testing.T) {
	for pattern, want := range map[string]bool{
		">": false, "$JS.>": false, "$JS.ACK.a.>": false, "$JS.*.a.b.c": false, "$JS.ACK.a.b.c.d": false, "*.*.*.*.*": false,
		"$JS": true, "$JS.ACK.a.b": true, "$JS.ACK.a.c.>": true, "$JS.API.>": true, "jobs": true,
	} {
		r := NewRouter()
		var unheard Unheard
		tokens := []byte("$JS.ACK.a.b.")
		if !unheard.Is(r, tokens) {
			t.Error("heard without a subscription")
		}
		s := NewSub(Options{Pattern: pattern, Subscriber: sink{}})
		r.Add(s)
		if got := unheard.Is(r, tokens); got != want {
			t.Errorf("%s: got %t", pattern, got)
		}
		r.Remove(s)
		if !unheard.Is(r, tokens) {
			t.Errorf("%s: heard after its end", pattern)
		}
	}
}
