package streams

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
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
		staleIn := func(sum *broker.TopicSum) (names []string) {
			sum.OfLogs(f.s.broker.Topics(), func(topic *broker.Topic) (runningsum.Counts, bool) {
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
	c := f.allow("describe topic:other")
	_, ok := f.s.Totals(t.Context(), c)
	u, fault := f.s.Usage(t.Context(), c)
	f.must(fault)
	expect(t, "totals", []any{ok, u}, []any{false, Usage{Streams: 1}})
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
