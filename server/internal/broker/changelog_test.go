package broker

import (
	"fmt"
	"testing"
)

func TestNameRingReportsOverwrittenNames(t *testing.T) {
	for name, row := range map[string]struct {
		seen  uint64
		names int
		ok    bool
	}{
		"overwritten":      {1, 0, false},
		"oldest kept name": {2, namesKept, true},
		"nothing new":      {namesKept + 2, 0, true},
	} {
		var ring nameRing
		for i := range namesKept + 2 {
			ring.add(fmt.Sprint(i))
		}
		names, next, ok := ring.since(row.seen)
		equal(t, name, fmt.Sprint(len(names), next, ok), fmt.Sprint(row.names, namesKept+2, row.ok))
		for i, got := range names {
			equal(t, name, got, row.seen+uint64(i))
		}
	}
}
