package tier

import (
	"fmt"
	"slices"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestCountAndNthLastSkipHiddenAndTrimmedRecords(t *testing.T) {
	for name, row := range map[string]struct {
		start, hiddenFrom, hiddenEnd record.Offset
		visible                      []record.Offset
	}{
		"across objects": {0, 1, 3, []record.Offset{0, 3, 4, 5}},
		"whole object":   {0, 2, 4, []record.Offset{0, 1, 4, 5}},
		"trimmed":        {1, 4, 5, []record.Offset{1, 2, 3, 5}},
	} {
		runRow(t, name, func(f *fixture) {
			f.abort(row.hiddenFrom, row.hiddenEnd)
			f.evictBelow(6)
			f.must(f.log.Trim(f.Context(), row.start))
			for end := row.start; end <= 6; end++ {
				below, _ := slices.BinarySearch(row.visible, end)
				for from := range end {
					skipped, _ := slices.BinarySearch(row.visible, from)
					got, err := f.log.Count(f.Context(), from, end)
					f.must(err)
					equal(f, fmt.Sprintf("Count(%d, %d)", from, end), got, below-skipped)
				}
				for n := 1; n <= below+1; n++ {
					got, err := f.log.NthLast(f.Context(), end, int64(n))
					f.must(err)
					equal(f, fmt.Sprintf("NthLast(%d, %d)", end, n), got, row.visible[max(below-n, 0)])
				}
			}
		})
	}
}
