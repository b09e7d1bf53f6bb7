package streams

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
)

func TestMirrorStreamClassifiesItsSource(t *testing.T) {
	for fields, want := range map[string]string{
		"": "exact false, log true", `"max_msgs":1`: "exact true, log true", workQueue: "exact true, log false",
		`"max_msgs_per_subject":1`: "exact true, log false", `"allow_rollup_hdrs":true`: "exact true, log false",
		`"allow_msg_schedules":true`: "refused", twoPartitions: "refused",
	} {
		got := "refused"
		if m, fault := MirrorStream(streamOf(t, fields), StreamSource{MaxPayload: 2 << 20}); fault == nil {
			got = fmt.Sprintf("exact %t, log %t", m.WantsExact(), m.IsLog())
			expect(t, fields+": message.bytes", m.Settings.MessageBytes, 2<<20)
		}
		expect(t, fields, got, want)
	}
}

func TestMirrorConsumerSkipsOnlyUpToAFutureStart(t *testing.T) {
	for ends, want := range map[SourceEnds]string{{Now: 3}: "4 []", {Now: 4}: "0 []", {Now: 9, AtCreation: 1}: "0 [1]"} {
		g, fault := MirrorConsumer("S", consumerOf(t, `"name":"c","deliver_policy":"by_start_sequence","opt_start_seq":5`), time.Time{}, ends)
		expect(t, "code", codeOf(fault), 0)
		c := decode[storedConsumer](t, string(g.Consumer))
		expect(t, fmt.Sprintf("%+v", ends), fmt.Sprint(c.Skip.To, c.Ends), want)
	}
}

func TestMirrorConsumerAcceptsOnlyWhatTheCopyCanLoad(t *testing.T) {
	filters := func(n, digits int) string {
		all := make([]string, n)
		for i := range all {
			all[i] = fmt.Sprintf(`"s.%0*d"`, digits, i)
		}
		return `"filter_subjects":[` + strings.Join(all, ",") + `]`
	}
	for name, row := range map[string]struct {
		fields     string
		isAccepted bool
	}{
		"high max_deliver": {`"max_deliver":2147483647`, true},
		"partial overlap":  {`"filter_subjects":["s.a.*","s.*.a"]`, true},
		"included filter":  {`"filter_subjects":["s.a.b","s.*.b"]`, false},
		"repeated filter":  {`"filter_subjects":["s.a","s.a"]`, false},
		"many filters":     {filters(3000, 50), true},
		"too many filters": {filters(10_001, 1), false},
		"too large in all": {filters(3000, 64) + `,"metadata":{"a":"` + strings.Repeat("x", 130_000) + `"}`, false},
		"negative backoff": {`"backoff":[-1]`, false},
	} {
		g, fault := MirrorConsumer("S", consumerOf(t, `"name":"c","ack_policy":"explicit",`+row.fields), time.Time{}, SourceEnds{})
		expect(t, name, fault == nil, row.isAccepted)
		if _, err := group.ParseSettings(g.Settings); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}
