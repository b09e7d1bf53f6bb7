package backoff

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestPauseDoublesUpToMax(t *testing.T) {
	b := Backoff{Min: time.Second, Max: 30 * time.Second}
	for failures, want := range map[int]time.Duration{
		0: 1 * time.Second, 1: 1 * time.Second, 2: 2 * time.Second, 5: 16 * time.Second, 6: 30 * time.Second, 1000: 30 * time.Second,
	} {
		if got := b.Pause(failures); got != want {
			t.Errorf("after %d failures: %s, want %s", failures, got, want)
		}
	}
}

func TestPauseStaysAtMaxForLongPauses(t *testing.T) {
	b := Backoff{Min: time.Minute, Max: time.Hour}
	for failures := 7; failures < 100; failures++ {
		if got := b.Pause(failures); got != time.Hour {
			t.Errorf("after %d failures: %s", failures, got)
		}
	}
}

func TestPauseJitterIsBounded(t *testing.T) {
	b := Backoff{Min: time.Second, Max: time.Second, Jitter: 0.25}
	for range 1000 {
		if got := b.Pause(1); got <= 750*time.Millisecond || got > time.Second {
			t.Fatalf("got %s", got)
		}
	}
}

func TestWaitEndsWithContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, begin := Backoff{Min: time.Second, Max: time.Minute}, time.Now()
		if err := b.Wait(t.Context(), 3); err != nil || time.Since(begin) != 4*time.Second {
			t.Errorf("got %v after %s", err, time.Since(begin))
		}
		cause := errors.New("stopped")
		ctx, cancel := context.WithCancelCause(t.Context())
		cancel(cause)
		if err := b.Wait(ctx, 1); !errors.Is(err, cause) {
			t.Errorf("got %v", err)
		}
	})
}
