package offsetrange

import (
	"encoding/json"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestListAddMerges(t *testing.T) {
	for _, row := range []struct {
		name string
		add  []Range
		want List
	}{
		{"ascending", []Range{{0, 1}, {1, 2}, {2, 5}}, List{{0, 5}}},
		{"gap", []Range{{0, 1}, {2, 3}}, List{{0, 1}, {2, 3}}},
		{"fills gap", []Range{{0, 1}, {2, 3}, {1, 2}}, List{{0, 3}}},
		{"covers all", []Range{{4, 5}, {2, 3}, {0, 9}}, List{{0, 9}}},
		{"inside", []Range{{0, 9}, {3, 4}}, List{{0, 9}}},
		{"empty", []Range{{3, 3}}, nil},
	} {
		var got List
		for _, r := range row.add {
			got = got.Add(r)
		}
		if !slices.Equal(got, row.want) {
			t.Errorf("%s: got %v, want %v", row.name, got, row.want)
		}
	}
}

func TestListAgreesWithSet(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		var r List
		set := make(map[record.Offset]bool)
		for range 30 {
			from := record.Offset(rnd.IntN(60))
			to := from + record.Offset(rnd.IntN(6))
			r = r.Add(Range{from, to})
			for o := from; o < to; o++ {
				set[o] = true
			}
			below := int64(0)
			for o := range record.Offset(70) {
				if r.Contains(o) != set[o] {
					t.Fatalf("%v contains %d: %v", r, o, !set[o])
				}
				if r.CountBelow(o) != below {
					t.Fatalf("%v has %d below %d, want %d", r, r.CountBelow(o), o, below)
				}
				if set[o] {
					below++
				}
			}
		}
	}
}

func TestListWithoutAgreesWithContains(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 0))
	for range 500 {
		var sets [2]List
		for i := range 10 {
			from := record.Offset(rnd.IntN(50))
			sets[i%2] = sets[i%2].Add(Range{from, from + record.Offset(rnd.IntN(9))})
		}
		rest := sets[0].Without(sets[1])
		for off := range record.Offset(60) {
			if rest.Contains(off) != (sets[0].Contains(off) && !sets[1].Contains(off)) {
				t.Fatalf("%v without %v is %v", sets[0], sets[1], rest)
			}
		}
	}
}

func TestInsertSortsAndKeepsTouchingRangesApart(t *testing.T) {
	got := List{{0, 1}, {4, 6}}.Insert(List{{2, 4}, {8, 9}})
	text, err := json.Marshal(got.Overlapping(Range{1, 8}))
	if err != nil || string(text) != `[{"From":2,"To":4},{"From":4,"To":6}]` {
		t.Errorf("got %s, %v", text, err)
	}
	if !got.Contains(4) || got.Skip(2) != 4 || got.Skip(7) != 7 || got.CountIn(3, 9) != 4 {
		t.Errorf("%v has the wrong offsets", got)
	}
}
