package replication

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestThrottleSharesTheRateAndFollowsChangesAtOnce(t *testing.T) {
	const mib = 1 << 20
	for name, c := range map[string]struct {
		second int64 // the rate after two seconds
		gone   bool  // the connection ends then
		want   time.Duration
	}{
		"same rate":  {second: mib, want: 8 * time.Second},
		"higher":     {second: 3 * mib, want: 4 * time.Second},
		"lower":      {second: mib / 2, want: 14 * time.Second},
		"no limit":   {want: 2 * time.Second},
		"connection": {second: mib, gone: true, want: 2 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var m Manager
				m.SetMoveRate(mib)
				begin, gone := time.Now(), make(chan struct{})
				var waits sync.WaitGroup
				for _, d := range []direction{sending, sending, receiving, receiving} {
					waits.Go(func() {
						if m.throttle.wait(t.Context(), gone, d, 4*mib) == c.gone {
							t.Error("wrong result")
						}
					})
				}
				<-time.After(2 * time.Second)
				if m.SetMoveRate(c.second); c.gone {
					close(gone)
				}
				if waits.Wait(); time.Since(begin).Round(time.Second) != c.want {
					t.Errorf("took %v, want %v", time.Since(begin), c.want)
				}
			})
		})
	}
}
