package sourcing

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestResumeContinuesWhereTheOffsetsStillMeanTheSameRecords(t *testing.T) {
	origin := history{
		topicID: "new", partition: 1, epoch: 3, truncations: answer.Truncations{{Epoch: 3, End: 8}}, start: 2, end: 20,
		ancestors: []bridging.Ancestor{{ID: "narrow", Ends: []record.Offset{50}}, {ID: "old", Ends: []record.Offset{50, 12}}},
	}
	for name, c := range map[string]struct {
		state      bridging.Source
		next, want record.Offset
		isNew      bool
		rewinds    int64
	}{
		"unchanged":               {bridging.Source{Origin: "new", Epoch: 3}, 10, 10, false, 0},
		"passed records":          {bridging.Source{Origin: "new", Epoch: 3, Passed: bridging.Span{From: 10, To: 15}}, 10, 15, false, 0},
		"log older than the note": {bridging.Source{Origin: "new", Epoch: 3, Passed: bridging.Span{From: 10, To: 15}}, 9, 9, false, 0},
		"truncated before":        {bridging.Source{Origin: "new"}, 10, 8, true, 1},
		"truncated after":         {bridging.Source{Origin: "new"}, 5, 5, true, 0},
		"shorter log":             {bridging.Source{Origin: "new", Epoch: 3}, 30, 20, true, 1},
		"restored":                {bridging.Source{Origin: "old"}, 10, 10, true, 0},
		"restored to less":        {bridging.Source{Origin: "old"}, 15, 12, true, 1},
		"partition added again":   {bridging.Source{Origin: "narrow"}, 15, 0, true, 1},
		"created again":           {bridging.Source{Origin: "other"}, 15, 0, true, 0},
		"returned":                {bridging.Source{Origin: "other", Former: map[string]record.Offset{"old": 11}}, 1, 11, true, 0},
		"returned with less":      {bridging.Source{Origin: "other", Former: map[string]record.Offset{"old": 14}}, 1, 12, true, 1},
		"restored again":          {bridging.Source{Origin: "other", Shared: map[string]record.Offset{"old": 11}}, 15, 11, true, 1},
	} {
		got, err := origin.resume(c.state, c.next, 1)
		if err != nil || got.next != c.want || got.isNew != c.isNew || got.state.Rewinds != c.rewinds || got.state.Origin != "new" || got.state.Epoch != 3 {
			t.Errorf("%s: got %+v, %v", name, got, err)
		}
	}
	origin.isCopy = true
	if _, err := origin.resume(bridging.Source{Origin: "old"}, 1, 1); err != errOriginIsCopy {
		t.Errorf("a copy gives %v", err)
	}
}

func TestNoteGapCountsEachOffsetOnce(t *testing.T) {
	var state bridging.Source
	for _, gap := range []bridging.Span{{From: 10, To: 20}, {From: 10, To: 20}, {From: 10, To: 25}, {From: 30, To: 31}} {
		state = noteGap(state, gap, 1)
	}
	if state.Missed != 16 {
		t.Errorf("got %+v", state)
	}
}

func TestResumeIgnoresThatAnOriginIsItsOwnAncestor(t *testing.T) {
	h := history{topicID: "b", end: 9, ancestors: []bridging.Ancestor{{ID: "b", Ends: []record.Offset{5}}, {ID: "a", Ends: []record.Offset{9}}}}
	r, fault := h.resume(bridging.Source{Origin: "a", Shared: map[string]record.Offset{"a": 2, "b": 5}}, 9, 0)
	if _, hasItself := r.state.Shared["b"]; fault != nil || r.next != 9 || hasItself {
		t.Errorf("got %+v and %v", r, fault)
	}
}
