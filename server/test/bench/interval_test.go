package bench

import (
	"math"
	"slices"
	"testing"
)

// The stopping rule of the headline loads. docs/reference/benchmarks.md states these numbers.
const (
	roundsMin        = 3
	roundsMax        = 10
	precisionPercent = 10 // how far the ends of an interval may be from its ratio
)

// studentT has the 97.5th percentile of Student's t distribution by the number of rounds, which is one more than the
// degrees of freedom.
var studentT = [roundsMax + 1]float64{3: 4.303, 4: 3.182, 5: 2.776, 6: 2.571, 7: 2.447, 8: 2.365, 9: 2.306, 10: 2.262}

// estimate is the geometric mean of the ratios of some rounds, with its 95 % confidence interval.
type estimate struct {
	ratio, low, high float64
	rounds           int
}

// newEstimate needs between roundsMin and roundsMax ratios. It uses their logarithms, so that 2 and 0.5 are equally far
// from 1.
func newEstimate(ratios []float64) estimate {
	n := float64(len(ratios))
	mean := geometricMean(ratios)
	var squares float64
	for _, r := range ratios {
		squares += math.Pow(math.Log(r/mean), 2)
	}
	standardError := math.Sqrt(squares / (n - 1) / n)
	factor := math.Exp(studentT[len(ratios)] * standardError)
	return estimate{ratio: mean, low: mean / factor, high: mean * factor, rounds: len(ratios)}
}

func geometricMean(values []float64) float64 {
	var sum float64
	for _, v := range values {
		sum += math.Log(v)
	}
	return math.Exp(sum / float64(len(values)))
}

// isPrecise checks only the upper end, which is further from the ratio than the lower end.
func (e estimate) isPrecise() bool { return e.high <= e.ratio*(1+precisionPercent/100.0) }

func (e estimate) isLevel() bool { return e.low <= 1 && 1 <= e.high }

// finalEstimate applies the stopping rule to the ratios of the rounds so far. It returns false if another round is needed.
// It ignores the rounds after the rule was met, which have run for other ratios of the same load.
func finalEstimate(ratios []float64) (estimate, bool) {
	for n := roundsMin; n <= len(ratios); n++ {
		if e := newEstimate(ratios[:n]); e.isPrecise() || n == roundsMax {
			return e, true
		}
	}
	return estimate{}, false
}

func TestEstimateHasStudentsIntervalOfTheLogarithms(t *testing.T) {
	for _, c := range []struct {
		name             string
		ratios           []float64
		ratio, low, high float64
		isLevel          bool
	}{
		{"equal rounds", []float64{2, 2, 2}, 2, 2, 2, false},
		{"equal systems", []float64{1, 1, 1}, 1, 1, 1, true},
		{"double and half", []float64{0.5, 1, 2}, 1, 0.1787, 5.596, true},
		{"slower", []float64{0.8, 0.82, 0.85, 0.79}, 0.8147, 0.7737, 0.8578, false},
		{"ten rounds", slices.Repeat([]float64{1, 4}, 5), 2, 1.186, 3.373, false},
	} {
		e := newEstimate(c.ratios)
		deviation := max(math.Abs(e.ratio/c.ratio-1), math.Abs(e.low/c.low-1), math.Abs(e.high/c.high-1))
		if !(deviation < 0.001) || e.isLevel() != c.isLevel {
			t.Errorf("%s: got %+v, level %v", c.name, e, e.isLevel())
		}
	}
}

// TestStudentTCovers95Percent integrates the density of the distribution.
func TestStudentTCovers95Percent(t *testing.T) {
	const steps = 1000
	for rounds := roundsMin; rounds <= roundsMax; rounds++ {
		freedom := float64(rounds - 1)
		scale := math.Gamma((freedom+1)/2) / math.Gamma(freedom/2) / math.Sqrt(freedom*math.Pi)
		width := studentT[rounds] / steps
		var share float64
		for i := range steps {
			x := (float64(i) + 0.5) * width
			share += 2 * width * scale * math.Pow(1+x*x/freedom, -(freedom+1)/2)
		}
		if math.Abs(share-0.95) > 0.0001 {
			t.Errorf("%d rounds: %v covers %v", rounds, studentT[rounds], share)
		}
	}
}

func TestFinalEstimateStopsAtThePrecisionOrTheLastRound(t *testing.T) {
	noisy := slices.Repeat([]float64{1, 2}, 6)
	for _, c := range []struct {
		name      string
		ratios    []float64
		rounds    int // 0: another round is needed
		isPrecise bool
	}{
		{"no round", nil, 0, false},
		{"two equal rounds", []float64{2, 2}, 0, false},
		{"three rounds within 9.9 %", []float64{1 / 1.0387, 1, 1.0387}, 3, true},
		{"three rounds within 10.1 %", []float64{1 / 1.0395, 1, 1.0395}, 0, false},
		{"the fourth round is enough", []float64{0.95, 1, 1.05, 1}, 4, true},
		{"a round after the stop", []float64{2, 2, 2, 9}, 3, true},
		{"nine noisy rounds", noisy[:9], 0, false},
		{"ten noisy rounds", noisy[:10], 10, false},
		{"more than ten rounds", noisy, 10, false},
	} {
		e, ok := finalEstimate(c.ratios)
		if ok != (c.rounds > 0) || e.rounds != c.rounds || ok && e.isPrecise() != c.isPrecise {
			t.Errorf("%s: got %+v, %v", c.name, e, ok)
		}
	}
}
