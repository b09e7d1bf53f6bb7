package wake

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestWaitEndsWithTheSignalTheTimerOrTheContext(t *testing.T) {
	for name, row := range map[string]struct {
		prepare func(Signal, context.CancelFunc)
		waited  time.Duration
		want    bool
	}{
		"raised twice": {func(s Signal, _ context.CancelFunc) { s.Raise(); s.Raise() }, 0, true},
		"cleared":      {func(s Signal, _ context.CancelFunc) { s.Raise(); s.Clear(); s.Clear() }, time.Hour, true},
		"cancelled":    {func(_ Signal, cancel context.CancelFunc) { cancel() }, 0, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			s, begin := make(Signal, 1), time.Now()
			row.prepare(s, cancel)
			if got := s.Wait(ctx, time.After(time.Hour)); got != row.want || time.Since(begin) != row.waited || len(s) > 0 {
				t.Errorf("%s: got %t after %v, with %d raises left", name, got, time.Since(begin), len(s))
			}
		})
	}
}
