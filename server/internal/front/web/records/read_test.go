package records

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestScanIsFullAtEachLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // the clock stands still
		for _, c := range []struct {
			name       string
			scanned    int64
			kept, seen int
			age        time.Duration
			want       bool
		}{
			{"below all limits", 1, PageBytesMax - 1, ScanBytesMax - 1, ScanTimeMax - 1, false},
			{"returned bytes", 1, PageBytesMax, PageBytesMax, 0, true},
			{"scanned bytes", 1, 0, ScanBytesMax, 0, true},
			{"time", 1, 0, 0, ScanTimeMax, true},
			{"time before the first record", 0, 0, 0, time.Hour, false},
		} {
			s := scan{selector: &selector{Query: Query{Limit: 1}}, page: Page{Scanned: c.scanned}, kept: c.kept, seen: c.seen, begin: time.Now().Add(-c.age)}
			if got := s.isFull(); got != c.want {
				t.Errorf("%s: got %v", c.name, got)
			}
		}
	})
}
