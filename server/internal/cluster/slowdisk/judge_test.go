package slowdisk

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

const (
	fast = 500 * time.Microsecond
	slow = 50 * time.Millisecond
)

var begin = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

func steady(took ...time.Duration) (all []speed) {
	for _, d := range took {
		all = append(all, speed{Low: d, Median: d, High: d})
	}
	return all
}

func repeated(took time.Duration, n int) []time.Duration {
	return slices.Repeat([]time.Duration{took}, n)
}

func TestDiskIsSlowOnlyIfAMajorityIsClearlyFaster(t *testing.T) {
	for _, test := range []struct {
		name    string
		own     []time.Duration
		others  []speed
		brokers int
		want    bool
	}{
		{"one of three", repeated(slow, window), steady(fast, fast), 3, true},
		{"too few samples", repeated(slow, window-1), steady(fast, fast), 3, false},
		{"one good sample", append(repeated(slow, window), fast), steady(fast, fast), 3, true},
		{"two good samples", append(repeated(slow, window), fast, fast), steady(fast, fast), 3, false},
		{"a single stall", append(repeated(fast, window), time.Minute), steady(fast, fast), 3, false},
		{"three long probes", repeated(2*time.Second, 3), steady(fast, fast), 3, true},
		{"all are slow", repeated(slow, window), steady(slow, slow), 3, false},
		{"a large factor and a small difference", repeated(9*time.Millisecond, window), steady(fast, fast), 3, false},
		{"a large difference and a small factor", repeated(3*slow, window), steady(slow, slow), 3, false},
		{"two of three", repeated(slow, window), steady(fast, slow), 3, false},
		{"a broker is down", repeated(slow, window), steady(fast), 3, false},
		{"a fast disk is on probation", repeated(slow, window), append(steady(fast), speed{fast, fast, fast, true}), 3, false},
		{"two of four", repeated(slow, window), steady(fast, fast, slow), 4, false},
		{"two of five", repeated(slow, window), steady(fast, fast, fast, slow), 5, true},
	} {
		t.Run(test.name, func(t *testing.T) {
			var j judge
			for _, took := range test.own {
				j.add(took)
			}
			j.compare(begin, test.others, test.brokers)
			if j.isSlow != test.want {
				t.Errorf("slow: %t, with %+v", j.isSlow, j.speed())
			}
		})
	}
}

// trial runs the judge of one of three brokers.
type trial struct {
	judge
	now time.Time
}

// until probes until the verdict is as wanted, and returns the time that this has taken. It gives up after a day.
func (tr *trial) until(isSlow bool, own time.Duration, others ...time.Duration) (took time.Duration) {
	for ; tr.isSlow != isSlow && took < 24*time.Hour; took += probeEvery {
		tr.now = tr.now.Add(probeEvery)
		tr.add(own)
		tr.compare(tr.now, steady(others...), 3)
	}
	return took
}

func TestProbationDoublesWithEachRelapse(t *testing.T) {
	tr := trial{now: begin}
	relapse := func(want time.Duration) {
		t.Helper()
		tr.until(true, slow, fast, fast)
		if got := tr.until(false, fast, fast, fast); got < want || got > want+window*probeEvery {
			t.Errorf("the disk returns after %s, want %s", got, want)
		}
	}
	for _, factor := range []time.Duration{1, 2, 4, 8, 16, 32, 64, 64} {
		relapse(factor * probationMin)
	}
	tr.now = tr.now.Add(forgetAfter)
	relapse(probationMin)
}

func TestSlowDiskReturnsOnlyWhenItIsNoLongerSlower(t *testing.T) {
	for _, test := range []struct {
		name   string
		own    time.Duration
		others []time.Duration
		within time.Duration // 0: never
	}{
		{"it stays slow", slow, []time.Duration{fast, fast}, 0},
		{"the others do not answer", slow, nil, 0},
		{"it recovers while the others do not answer", fast, nil, 2 * probationMin},
		{"all become slow", slow, []time.Duration{slow, slow}, 2 * probationMin},
		{"it recovers, and another disk is slow", fast, []time.Duration{fast, slow}, window * probeEvery},
		{"it stays slow, and another disk is much slower", slow, []time.Duration{fast, 10 * slow}, probeEvery},
	} {
		tr := trial{now: begin}
		tr.until(true, slow, fast, fast)
		if took := tr.until(false, test.own, test.others...); tr.isSlow != (test.within == 0) || !tr.isSlow && took > test.within {
			t.Errorf("%s: slow is %t after %s", test.name, tr.isSlow, took)
		}
	}
}

func TestProbationHoldsBesideAnotherSlowDisk(t *testing.T) {
	tr := trial{now: begin}
	tr.until(true, slow, fast, fast)
	tr.samples = repeated(fast, window)
	tr.compare(tr.now, append(steady(fast, fast, fast), speed{slow, slow, slow, true}), 5)
	if !tr.isSlow {
		t.Error("the disk has returned at once")
	}
}

func TestEqualBusyDisksAreNotSlow(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for _, badShare := range []float64{0.2, 0.5, 0.8} {
		var all [3]judge
		for tick := range int(time.Hour / probeEvery) {
			for i := range all {
				took := fast
				if random.Float64() < badShare {
					took = slow
				}
				all[i].add(took)
			}
			all[0].compare(begin, known([]*speed{all[1].speed(), all[2].speed()}), 3)
			if all[0].isSlow {
				t.Fatalf("with a share of %v bad samples, a disk is slow after %d probes", badShare, tick)
			}
		}
	}
}
