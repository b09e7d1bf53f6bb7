package sourcing

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestSkipPassedSkipsOnlyRecordsOfTheAncestor(t *testing.T) {
	h := history{topicID: "new", end: 20, ancestors: []bridging.Ancestor{{ID: "old", Ends: []record.Offset{12}}}}
	for name, c := range map[string]struct {
		origin         string
		from, to, want record.Offset
	}{
		"switchover":              {"old", 5, 10, 10},
		"lost end":                {"old", 5, 15, 12},
		"log older than the note": {"old", 6, 10, 5},
		"note older than the log": {"old", 1, 3, 5},
		"created again":           {"other", 5, 10, 5},
		"truncated":               {"new", 5, 10, 5},
	} {
		state := bridging.Source{Origin: c.origin, Passed: bridging.Span{From: c.from, To: c.to}}
		if got := h.skipPassed(&state, 5, 5); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}
