package retention_test

import (
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/internal/retention"
)

func TestExpired(t *testing.T) {
	const kib, mib = int64(1) << 10, int64(1) << 20
	for name, c := range map[string]struct {
		rule        retention.Rule
		total, size int64
		age         time.Duration
		want        bool
	}{
		"no limit":                        {retention.Rule{Bytes: -1}, math.MaxInt64, 1, math.MaxInt64, false},
		"too young":                       {retention.Rule{Time: time.Hour, Bytes: -1}, mib, mib, time.Hour - 1, false},
		"old enough":                      {retention.Rule{Time: time.Hour, Bytes: -1}, mib, mib, time.Hour, true},
		"enough is left":                  {retention.Rule{Bytes: mib}, mib + 10, 10, 0, true},
		"too little is left":              {retention.Rule{Bytes: mib}, mib + 9, 10, 0, false},
		"too little is left, but too big": {retention.Rule{Bytes: mib}, 2 * mib, 2 * mib, 0, true},
		"64 KiB may stay":                 {retention.Rule{Bytes: 0}, 64 * kib, 64 * kib, 0, false},
		"more than 64 KiB may not":        {retention.Rule{Bytes: 0}, 64*kib + 1, 64*kib + 1, 0, true},
	} {
		if got := c.rule.Expired(c.total, c.size, c.age); got != c.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}

// TestSegmentKeepsPartitionWithinBounds writes groups of random sizes, and deletes only when a segment ends.
func TestSegmentKeepsPartitionWithinBounds(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for _, bytes := range []int64{0, 1 << 10, 50 << 10, 64 << 10, 100_000, 1 << 20, 100 << 20} {
		rule := retention.Rule{Bytes: bytes}
		size, _ := rule.Segment(1<<30, 0)
		segments, total := []int64{0}, int64(0)
		for written := int64(0); written < 4*bytes+4*size; {
			group := 1 + random.Int64N(min(size, 64<<10))
			if last := segments[len(segments)-1]; last > 0 && last+group > size {
				for len(segments) > 0 && rule.Expired(total, segments[0], 0) {
					total -= segments[0]
					segments = segments[1:]
				}
				segments = append(segments, 0)
			}
			segments[len(segments)-1] += group
			total, written = total+group, written+group
			if total > max(bytes+bytes/4, 64<<10) {
				t.Fatalf("retention.bytes=%d: %d bytes in %d segments", bytes, total, len(segments))
			}
			if written > bytes+size && total < bytes {
				t.Fatalf("retention.bytes=%d: only %d bytes are left", bytes, total)
			}
		}
	}
}

func TestSegmentAge(t *testing.T) {
	const day = 24 * time.Hour
	for name, c := range map[string]struct {
		time, age, want time.Duration
	}{
		"a quarter of the retention time, less a quarter": {8 * day, 7 * day, 36 * time.Hour},
		"shorter by its own setting":                      {8 * day, time.Hour, time.Hour},
		"a minute may always be late":                     {time.Second, 7 * day, 45 * time.Second},
		"no retention":                                    {0, 7 * day, 7 * day},
		"no limits":                                       {0, 0, 0},
	} {
		if _, got := (retention.Rule{Time: c.time, Bytes: -1}).Segment(1<<30, c.age); got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}
