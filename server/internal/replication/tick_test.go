package replication

import (
	"testing"
	"time"
)

func TestPauseAfterTicksIsLimitedByLagAndLease(t *testing.T) {
	const ms = time.Millisecond
	for pass, want := range map[time.Duration]time.Duration{0: 0, 10 * ms: 40 * ms, 400 * ms: 600 * ms, 2000 * ms: 0} {
		for _, timing := range []Timing{{LagMax: 3 * time.Second, Session: time.Hour}, {LagMax: time.Hour, Session: 6 * time.Second}} {
			if got := timing.pauseAfterTicks(pass); got != want {
				t.Errorf("%+v, after a pass of %v: %v, want %v", timing, pass, got, want)
			}
		}
	}
}

func TestFetchPausesGrowWithCrowdingUpToHalfTheLag(t *testing.T) {
	const ms = time.Millisecond
	for name, row := range map[string]struct {
		lagMax      time.Duration
		crowding    int
		first, last time.Duration
	}{
		"few partitions":    {4000 * ms, 1, 2 * ms, 250 * ms},
		"short lag":         {400 * ms, 1, 2 * ms, 50 * ms},
		"5,000 partitions":  {4000 * ms, 6, 12 * ms, 1500 * ms},
		"50,000 partitions": {4000 * ms, 51, 102 * ms, 2000 * ms},
	} {
		if got := (Timing{LagMax: row.lagMax}).fetchPauses(row.crowding); got.Min != row.first || got.Max != row.last {
			t.Errorf("%s: %+v", name, got)
		}
	}
}
