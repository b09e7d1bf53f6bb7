package tombstone

import (
	"slices"
	"testing"
	"testing/synctest"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestDeleteReturnsThePartitionsWithAValue(t *testing.T) {
	type observed struct {
		id    partition.ID
		key   string
		value []byte
	}
	const home = 1
	value := []byte("v")
	for name, row := range map[string]struct {
		records []observed
		want    []partition.ID
	}{
		"unknown key":            {[]observed{{2, "other", value}}, []partition.ID{partition.None}},
		"one partition":          {[]observed{{2, "k", value}, {2, "k", value}}, []partition.ID{2}},
		"two partitions":         {[]observed{{2, "k", value}, {0, "k", []byte{}}}, []partition.ID{0, 2}},
		"deleted in one":         {[]observed{{2, "k", value}, {0, "k", value}, {2, "k", nil}}, []partition.ID{0}},
		"being published":        {[]observed{{partition.None, "k", value}}, []partition.ID{partition.None}},
		"also stored elsewhere":  {[]observed{{2, "k", value}, {partition.None, "k", value}}, []partition.ID{home, 2}},
		"also stored at its own": {[]observed{{home, "k", value}, {partition.None, "k", value}}, []partition.ID{home}},
	} {
		for _, x := range []*Index{NewIndex(), NewIndex([]byte("k"))} {
			for _, r := range row.records {
				x.Observe(r.id, []byte(r.key), r.value)
			}
			locate := func([]byte) partition.ID { return home }
			if got := x.Delete([]byte("k"), locate); !slices.Equal(got, row.want) {
				t.Errorf("%s: got %v, want %v", name, got, row.want)
			}
			if got := x.Delete([]byte("k"), locate); !slices.Equal(got, []partition.ID{partition.None}) {
				t.Errorf("%s: a second deletion gets %v", name, got)
			}
		}
	}
}

func TestAwaitSearchableWaitsOnlyForEarlierTransactions(t *testing.T) {
	for step, isRefused := range map[record.Offset]bool{0: true, 1: false} {
		synctest.Test(t, func(t *testing.T) {
			log := answer.Extent{Delayed: 3} // some transaction is always open
			err := AwaitSearchable(t.Context(), func() ([]*answer.Extent, error) {
				log.HighWatermark += step
				return []*answer.Extent{nil, &log}, nil
			})
			if (err != nil) != isRefused {
				t.Errorf("step %d: got %v", step, err)
			}
		})
	}
}
