package streams

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
)

func TestReaderNextFindsTheFirstUnacknowledgedRecord(t *testing.T) {
	done := group.Ranges{{From: 1, To: 3}, {From: 4, To: 9}}
	for name, row := range map[string]struct {
		open       []record.Offset
		from, want record.Offset
	}{
		"before a range": {nil, 0, 0}, "start of a range": {nil, 1, 3}, "last of a range": {nil, 2, 3}, "after a range": {nil, 3, 3},
		"all done": {nil, 4, 6}, "listed as open": {[]record.Offset{0, 5}, 4, 5},
	} {
		r := reader{done: done, open: row.open}
		got, err := r.next(t.Context(), nil, row.from, 6)
		expect(t, name, []any{got, err}, []any{row.want, nil})
	}
}

func TestChangedSinceSearchesEverythingAfterAChangeOfReadersOrLog(t *testing.T) {
	now := sweep{readings: []coordinator.Reading{{Group: "g", Done: group.Ranges{{To: 3}}}}, end: 9}
	all := group.Ranges{{To: 9}}
	for name, row := range map[string]struct {
		last *sweep
		want group.Ranges
	}{
		"first sweep":  {nil, all},
		"no change":    {&now, nil},
		"progress":     {&sweep{[]coordinator.Reading{{Group: "g", Done: group.Ranges{{To: 1}}}}, 7, 0}, group.Ranges{{From: 1, To: 3}, {From: 7, To: 9}}},
		"new group":    {&sweep{nil, 9, 0}, group.Ranges{{To: 3}}},
		"truncated":    {&sweep{now.readings, 9, 1}, all},
		"other group":  {&sweep{[]coordinator.Reading{{Group: "h"}}, 9, 0}, all},
		"other filter": {&sweep{[]coordinator.Reading{{Group: "g", Patterns: []string{"a"}}}, 9, 0}, all},
	} {
		expect(t, name, now.changedSince(row.last), row.want)
	}
}
