package carry

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// delay is work that takes a time.
type delay time.Duration

func (d delay) Carry() { <-time.After(time.Duration(d)) }

func TestRunInterruptsTheReadingForAtMostPatience(t *testing.T) {
	const ms = time.Millisecond
	for _, test := range []struct {
		name        string
		work, reads []time.Duration // the duration of each work, and the time of the read after it
	}{
		{"no work", nil, nil},
		{"short work", []time.Duration{ms, ms, 0}, []time.Duration{ms, 2 * ms, 2 * ms}},
		{"short work across the timer", []time.Duration{4 * ms, 4 * ms, 4 * ms}, []time.Duration{4 * ms, 8 * ms, 12 * ms}},
		{"long work", []time.Duration{time.Hour}, []time.Duration{Patience}},
		{"long work after short work", []time.Duration{3 * ms, time.Hour, ms}, []time.Duration{3 * ms, 8 * ms, 9 * ms}},
		{"replaced work ends during later work", []time.Duration{7 * ms, time.Hour, ms}, []time.Duration{5 * ms, 10 * ms, 11 * ms}},
	} {
		synctest.Test(t, func(t *testing.T) {
			begin, left := time.Now(), test.work
			next := func() Work {
				if len(left) == 0 {
					return nil
				}
				work := delay(left[0])
				left = left[1:]
				return work
			}
			var reads []time.Duration
			Run(next(), func() Work {
				reads = append(reads, time.Since(begin))
				return next()
			})
			if took := time.Since(begin); took > time.Second {
				t.Errorf("%s: Run has waited %s for replaced work", test.name, took)
			}
			<-time.After(2 * time.Hour)
			if !slices.Equal(reads, test.reads) {
				t.Errorf("%s: reads at %v, want %v", test.name, reads, test.reads)
			}
		})
	}
}
