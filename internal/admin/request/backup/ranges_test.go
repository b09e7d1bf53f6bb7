package backup

import (
	"encoding/json"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/offsetrange"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

type liveSet []bool

func (s liveSet) Next(o record.Offset) record.Offset {
	for int(o) < len(s) && !s[o] {
		o++
	}
	return o
}

func (s liveSet) Live(lo, hi record.Offset) (n int64) {
	return int64(len(slices.DeleteFunc(slices.Clone(s[lo:hi]), func(live bool) bool { return !live })))
}

func TestRangesKeepTheMissingOffsetsThroughJSON(t *testing.T) {
	for seed := range uint64(50) {
		random, set, live := rand.New(rand.NewPCG(seed, 0)), make(liveSet, 500), true
		for i := range set {
			live = live != (random.Uint64N(1+seed) == 0)
			set[i] = live
		}
		text, err := json.Marshal(Log{Removed: Ranges(offsetrange.Missing(set, 10, 490))})
		var got Log
		if err != nil || json.Unmarshal(text, &got) != nil {
			t.Fatalf("seed %d: %s, %v", seed, text, err)
		}
		for lo := record.Offset(10); lo < 490; lo++ {
			if hi := min(490, lo+record.Offset(random.IntN(30))); got.Removed.Count(lo, hi) != int64(hi-lo)-set.Live(lo, hi) {
				t.Fatalf("seed %d: %v is wrong in [%d, %d)", seed, got.Removed, lo, hi)
			}
		}
	}
	for _, text := range []string{"?", "AQ==", "////////////AQE="} {
		if new(Ranges).UnmarshalText([]byte(text)) == nil {
			t.Errorf("%s is accepted", text)
		}
	}
}
