package streams

import (
	"fmt"
	"testing"
	"time"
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
