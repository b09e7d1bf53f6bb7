package streams

import (
	"cmp"
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/partition"
)

func TestGetSelectsBySequenceSubjectAndTime(t *testing.T) {
	for _, stream := range []string{"", `"max_msgs_per_subject":9`, twoPartitions} {
		f := withStream(t, stream, "abab")
		f.publishTo(partition.ID(f.topic().Meta.Partitions-1), "a")
		for fields, want := range map[string]int{
			`"seq":1`: 1, `"seq":4`: 4, `"seq":6`: codeNoMessage, "": codeBadRequest,
			`"last_by_subj":"s.a"`: 5, `"last_by_subj":"s.b"`: 4, `"last_by_subj":"s.*"`: 5, `"last_by_subj":"s.c"`: codeNoMessage,
			`"next_by_subj":"s.a"`: 1, `"next_by_subj":"s.b","seq":2`: 2, `"next_by_subj":"s.b","seq":3`: 4,
			`"start_time":"2100-01-01T00:00:02Z"`: 2, `"start_time":"2100-01-01T00:00:02Z","next_by_subj":"s.a"`: 3,
			`"last_by_subj":"s.a","seq":1`: codeBadRequest,
		} {
			m, fault := f.s.Get(t.Context(), f.local, "S", decode[GetRequest](t, "{"+fields+"}"))
			expect(t, stream+" "+fields, cmp.Or(string(m.Data), fmt.Sprint(codeOf(fault))), want)
		}
	}
}

func TestOpenHeadersRemovesAClientsCopyOfAServerHeader(t *testing.T) {
	expect(t, "block", string(OpenHeaders([]byte("NATS/1.0\r\nA: 1\r\nAB: 2\r\n\r\n"), "A")), "NATS/1.0\r\nAB: 2\r\n")
}
