package logdir

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestPauseWaitsForAnotherOneUntilItsDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &Log{state: stateAttached}
		l.use.idle = sync.NewCond(&l.mu)
		l.use.paused = true
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if isPaused, err := l.pauseUnlessParked(ctx); isPaused || !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("beside another pause: %v, %v", isPaused, err)
		}
		time.AfterFunc(time.Second, l.resumeAppends)
		if isPaused, err := l.pauseUnlessParked(t.Context()); !isPaused || err != nil {
			t.Fatalf("after it: %v, %v", isPaused, err)
		}
	})
}
