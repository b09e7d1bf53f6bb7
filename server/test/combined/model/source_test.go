package model

import (
	"slices"
	"testing"
)

func TestReadSourcedFindsBrokenPromises(t *testing.T) {
	trimmed, first, second, aborted := Record{ID: 1}, Record{ID: 2, Offset: 1}, Record{ID: 3, Offset: 2}, Record{ID: 4, Offset: 3}
	for name, c := range map[string]struct {
		records []Record
		source  Source
		symptom Symptom
		missing []int
	}{
		"complete":       {records: []Record{trimmed, first, second}},
		"reported gap":   {records: []Record{first}, source: Source{MayMiss: true}, missing: []int{3}},
		"unreported gap": {records: []Record{first, second}, missing: []int{1}},
		"twice":          {records: []Record{trimmed, first, second, second}, source: Source{IsRewound: true}, symptom: Duplicated},
		"out of order":   {records: []Record{trimmed, second, first}, symptom: Reordered},
		"wrong sequence": {records: []Record{trimmed, first, {ID: 3, Offset: 7}}, symptom: Changed},
		"aborted":        {records: []Record{trimmed, first, second, aborted}, symptom: Uncommitted},
	} {
		t.Run(name, func(t *testing.T) {
			topic := New(Limits{})
			for _, r := range []Record{trimmed, first, second} {
				topic.Write(Write{Record: r, Outcome: Acked})
			}
			topic.Write(Write{Record: aborted, Transaction: &Transaction{}})
			topic.Remove(Removal{To: 1, Outcome: Acked})
			missing := topic.ReadSourced(c.records, c.source)
			var symptom Symptom
			for _, v := range topic.Violations() {
				symptom += v.Symptom
			}
			if symptom != c.symptom || !slices.Equal(missing, c.missing) {
				t.Errorf("got %q and the missing records %v, want %q and %v", symptom, missing, c.symptom, c.missing)
			}
		})
	}
}
