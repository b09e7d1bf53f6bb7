package mirror

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/offsetrange"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestSweepReadsEveryMessageInFewRoundTrips(t *testing.T) {
	const count = 2000
	random := rand.New(rand.NewPCG(1, 2))
	for name, row := range map[string]struct {
		distance func(i int) int
		isLate   bool
		tripsMax int
	}{
		"dense":       {func(int) int { return 1 }, false, 20},
		"sparse":      {func(int) int { return 52 }, false, 40},
		"random":      {func(int) int { return 1 + int(50*random.ExpFloat64()) }, false, 100},
		"clusters":    {func(i int) int { return 1 + 100_000*(i%100/99) }, false, 150},
		"slow source": {func(int) int { return 52 }, true, 60},
	} {
		stored := []record.Offset{7}
		for i := range count - 1 {
			stored = append(stored, stored[i]+record.Offset(row.distance(i)))
		}
		trips := 0
		get := func(starts []record.Offset) ([]*message, error) {
			trips++
			found := make([]*message, len(starts))
			for i, start := range starts {
				if at, _ := slices.BinarySearch(stored, start); at < count {
					found[i] = new(message)
					found[i].Seq = uint64(stored[at] + 1)
				}
			}
			return found, nil
		}
		var got []record.Offset
		shared := new(pace)
		for rest := (offsetrange.Range{To: stored[count-1]}); rest.From < rest.To && trips <= count; {
			s := sweep{pace: shared, bytesMax: 1 << 20, get: get, isLate: func() bool { return row.isLate }}
			found, next, _ := s.read(rest)
			for _, m := range found {
				got = append(got, m.offset())
			}
			rest.From = next
		}
		t.Logf("%s: %d round trips", name, trips)
		if !slices.Equal(got, stored[:count-1]) || trips > row.tripsMax {
			t.Errorf("%s: %d of %d messages in %d round trips", name, len(got), count-1, trips)
		}
	}
}
