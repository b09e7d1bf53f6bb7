package backup

import (
	"slices"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/offsetrange"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestErasuresSinceMissesNoErasure(t *testing.T) {
	erased := func(first, n record.Offset) (e Erasures) {
		for i := range n {
			e = e.With(first + i)
		}
		return e
	}
	for name, row := range map[string]struct {
		older, newer Erasures
		last         []record.Offset
		earlier      offsetrange.Range
	}{
		"none":                    {},
		"the first":               {newer: erased(5, 1), last: []record.Offset{5}},
		"no change":               {older: erased(5, 70), newer: erased(5, 70)},
		"one more in a full list": {older: erased(5, 70), newer: erased(5, 71), last: []record.Offset{75}},
		"the same offset again":   {older: erased(5, 1), newer: erased(5, 1).With(5), last: []record.Offset{5}},
		"another history":         {older: erased(5, 1), newer: erased(8, 2), last: []record.Offset{8, 9}},
		"a shorter history":       {older: erased(5, 3), newer: erased(8, 1), last: []record.Offset{8}},
		"more than the list has":  {older: erased(5, 1), newer: erased(5, 67), last: erased(8, 64).Last, earlier: offsetrange.Range{From: 5, To: 8}},
	} {
		if last, earlier := row.newer.Since(row.older); !slices.Equal(last, row.last) || earlier != row.earlier {
			t.Errorf("%s: got %v and %v", name, last, earlier)
		}
	}
}
