package removal

import (
	"math/rand/v2"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestTallyExcludesRemovedRecords(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 0))
	for _, first := range []record.Offset{0, 1<<partBits - 100_000} {
		var s Set
		var tally Tally
		var all []record.Offset
		end := first
		for step := range 400 {
			for range rnd.IntN(20) {
				end += record.Offset(1 + rnd.IntN(200))
				all = append(all, end)
				tally.Add(end)
			}
			if len(all) > 0 && rnd.IntN(2) == 0 {
				off := all[rnd.IntN(len(all))]
				s.removeLocked(Range{From: off, To: off + record.Offset(1+rnd.IntN(500))})
				s.version.Add(1)
			}
			from, want := first+record.Offset(rnd.Int64N(int64(end-first+2))), int64(0)
			for _, off := range all {
				if off >= from && !s.Has(off) {
					want++
				}
			}
			if got := tally.Count(&s, from); got != want {
				t.Fatalf("step %d: %d offsets from %d, want %d", step, got, from, want)
			}
		}
	}
}
