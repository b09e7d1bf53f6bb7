package streams

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/peer/call/calltest"
	"github.com/trunkline-mq/trunkline/server/internal/runningsum"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// addStream creates a stream beside S.
func (f fixture) addStream(name string, subjects ...string) {
	_, _, fault := f.s.CreateStream(f.Context(), f.local, StreamConfig{Name: name, Subjects: subjects})
	f.must(fault)
}

func TestTotalsVisitOnlyChangedStreams(t *testing.T) {
	for _, fields := range []string{"", `"max_msgs":10`} {
		f := withStream(t, fields, "ab")
		f.addStream("other")
		f.must(f.putConsumer(f.local, "c", ""))
		staleIn := func(sum *broker.TopicSums) (names []string) {
			sum.OfLogs(f.s.broker, broker.Scope{Broker: f.s.broker.ID()}, func(topic *broker.Topic) (runningsum.Counts, bool) {
				names = append(names, topic.Meta.Name)
				return runningsum.Counts{}, false
			})
			return names
		}
		sums := &f.s.role.sums
		for messages := 2; messages < 4; messages++ {
			total, ok := f.s.Totals(t.Context(), f.local)
			expect(t, "totals", []any{ok, total.Streams, total.Consumers, total.Messages}, []any{true, 2, 1, messages})
			f.must(faultIn(f.s.Usage(t.Context(), f.local)))
			expect(t, "without a change", [][]string{staleIn(&sums.logs), staleIn(&sums.messages)}, "[[] []]")
			f.publish("a")
			expect(t, "after a publish", [][]string{staleIn(&sums.logs), staleIn(&sums.messages)}, "[[S] [S]]")
		}
	}
}

func TestTotalsOmitHiddenStreams(t *testing.T) {
	f := withStream(t, "", "a")
	f.addStream("other")
	f.must(f.putConsumer(f.local, "c", ""))
	f.must(f.putConsumer(f.local, "d", ""))
	for _, row := range []struct{ rules, want string }{
		{"describe topic:other", "[true 1 0 0 1 0 false]"},
		{"describe topic:S", "[true 1 0 1 1 0 true]"},
		{"describe topic:>, describe group:S:c", "[true 2 1 1 2 1 true]"},
		{"describe topic:other, describe group:>", "[true 1 0 0 1 2 false]"},
		{"describe topic:>, describe group:>", "[true 2 2 1 2 2 true]"},
	} {
		c := f.allow(row.rules)
		total, ok := f.s.Totals(t.Context(), c)
		u, fault := f.s.Usage(t.Context(), c)
		f.must(fault)
		expect(t, row.rules, []any{ok, total.Streams, total.Consumers, total.Messages, u.Streams, u.Consumers, u.Bytes > 0}, row.want)
	}
}

func TestShareCallKeepsItsReleasedJSON(t *testing.T) {
	calltest.Command(t, callShare, shareArgs{"u", 2, true},
		`{"name":"survey","topic":"","survey":{"about":"stream_totals","user":"u","broker":2,"messages":true}}`)
	calltest.Result(t, callShare, share{1, 2, 3, 4, true, []partition.ID{0, 5}, 6, 7, 8},
		`{"checksum":1,"bytes":2,"memory_bytes":3,"messages":4,"estimate":true,"coordinators":[0,5],"groups":6,"consumers":7}`)
}

func TestTopicsFindsStreamsBySubject(t *testing.T) {
	f := withStream(t, "", "")
	f.addStream("wide", "w.>", "x.*.y")
	r, err := request.ParseCreateTopic("x.plain", nil)
	f.must(faultOf(err))
	_, err = service.DoStep(t.Context(), f.local, r)
	f.must(faultOf(err))
	for subject, want := range map[string]string{
		"": "[S wide x.plain]", ">": "[S wide x.plain]", "s.a": "[S]", "s.a.b": "[]", "S": "[]", "*": "[]", "w.a.b": "[wide]",
		"x.>": "[wide x.plain]", "x.plain": "[x.plain]", "*.plain": "[S wide x.plain]",
	} {
		expect(t, subject, f.s.Topics(f.local, subject), want)
	}
}
