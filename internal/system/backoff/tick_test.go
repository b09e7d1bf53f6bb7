package backoff

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestNextTickIsTheSameForEarlyAndLateCallers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		early := NextTick(time.Second)
		<-time.After(900 * time.Millisecond)
		if a, b := <-NextTick(time.Second/4), <-early; !a.Equal(b) {
			t.Errorf("%v and %v", a, b)
		}
	})
}
