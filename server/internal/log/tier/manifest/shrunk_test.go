package manifest

import (
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestShrunkCoversOnlySegmentsThatHaveLostBytes(t *testing.T) {
	m := three()
	m.Objects[0].Hidden = 1
	for _, row := range []struct {
		name                  string
		segments              []Segment
		gapsBelow, base, next record.Offset
	}{
		{"intact", []Segment{{10, 20, mib, 0}, {20, 30, mib, 0}, {30, 40, 1, 0}}, 0, 0, 0},
		{"one", []Segment{{0, 10, mib, 0}, {10, 20, mib - 1, 0}, {20, 30, mib, 0}}, 0, 10, 20},
		{"two", []Segment{{0, 10, 1, 0}, {10, 20, mib, 0}, {20, 30, 1, 0}}, 0, 0, 30},
		{"a lost file", []Segment{{0, 20, mib + record.HeaderBytes, 0}, {20, 30, mib, 0}}, 0, 0, 20},
		{"other bounds", []Segment{{0, 5, 1, 0}, {5, 20, 2*mib - 1, 0}}, 0, 0, 0},
		{"partly evicted", []Segment{{5, 10, 1, 0}, {10, 20, mib, 0}}, 0, 0, 0},
		{"an empty active segment", []Segment{{30, 30, 0, 0}}, 0, 0, 0},
		{"an adopted gap", []Segment{{0, 10, mib - record.HeaderBytes, 0}}, 10, 0, 0},
	} {
		if base, next := m.Shrunk(row.segments, row.gapsBelow); base != row.base || next != row.next {
			t.Errorf("%s: [%d, %d), want [%d, %d)", row.name, base, next, row.base, row.next)
		}
	}
}
