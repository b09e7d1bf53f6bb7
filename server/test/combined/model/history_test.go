package model

import (
	"slices"
	"testing"
	"time"
)

func during(began, ended int64) Span { return Span{time.Unix(began, 0), time.Unix(ended, 0)} }

// soundHistory has two records, which a reader, two members and a worker process in turn.
func soundHistory() (*History, Log) {
	first, second := Record{ID: 1, Offset: 0, Key: "a"}, Record{ID: 2, Offset: 1, Key: "a"}
	h := &History{
		Publishes: []*Publish{{Span: during(1, 2), Record: first, Outcome: Acked}, {Span: during(3, 4), Record: second, Outcome: Acked}},
		Reads:     []Read{{Span: during(5, 6), Records: []Record{first, second}, IsToEnd: true}},
		Ownerships: []*Ownership{
			{Assigned: time.Unix(5, 0), Commits: []Commit{{during(6, 7), 1, Acked}, {during(11, 12), 2, Refused}}},
			{Assigned: time.Unix(8, 0), Start: 1, Commits: []Commit{{during(9, 10), 2, Acked}}},
		},
	}
	h.Jobs = []Job{{Span: during(5, 6), Record: first, IsCurrent: true}, {Span: during(9, 10), Record: second, IsOrdered: true}}
	h.Reply("", 1, time.Unix(7, 0))
	h.Finish("", 1, time.Unix(8, 0))
	return h, Log{{first, second}, nil}
}

func TestHistoryReportsEachBrokenPromise(t *testing.T) {
	if h, log := soundHistory(); len(h.Check(log)) > 0 {
		t.Fatal(h.Check(log))
	}
	for _, test := range []struct {
		name   string
		change func(*History, Log)
		want   Symptom
	}{
		{"lost record", func(_ *History, l Log) { l[0] = l[0][:1] }, Lost},
		{"duplicate", func(_ *History, l Log) { l[1] = l[0] }, Duplicated},
		{"key in two partitions", func(_ *History, l Log) { l[0], l[1] = l[0][:1], l[0][1:] }, Reordered},
		{"rejected record", func(h *History, _ Log) { h.Publishes[0].Outcome = Refused }, Unexpected},
		{"wrong offset", func(h *History, _ Log) { h.Publishes[0].Offset = 7 }, Changed},
		{"wrong order", func(h *History, _ Log) { h.Publishes[0].Span = during(5, 6) }, Reordered},
		{"half a transaction", func(h *History, _ Log) {
			h.Publishes[1].Transaction = 1
			h.Publishes = append(h.Publishes, &Publish{Record: Record{ID: 3}, Transaction: 1})
		}, TwoOutcomes},
		{"gap in a read", func(h *History, l Log) { h.Reads[0].Records = l[0][1:] }, Different},
		{"outdated read", func(h *History, l Log) { h.Reads[0].Records = l[0][:1] }, Lost},
		{"commit of a former owner", func(h *History, _ Log) { h.Ownerships[0].Commits[1].Outcome = Acked }, TwoOwners},
		{"lost commit", func(h *History, _ Log) { h.Ownerships[1].Start = 0 }, WrongValue},
		{"skipped record", func(h *History, _ Log) { h.Ownerships[1].Start = 2 }, WrongValue},
		{"lost acknowledgement", func(h *History, _ Log) { h.Jobs[0].Span = during(9, 10) }, Redelivered},
		{"key out of order", func(h *History, _ Log) { h.Jobs[1].Span = during(5, 6) }, Reordered},
		{"job that is not in the log", func(h *History, _ Log) { h.Jobs[1].ID = 3 }, Uncommitted},
	} {
		h, log := soundHistory()
		test.change(h, log)
		if found := h.Check(log); !slices.ContainsFunc(found, func(v Violation) bool { return v.Symptom == test.want }) {
			t.Errorf("%s: got %v, want %q", test.name, found, test.want)
		}
	}
}
