package cluster

import (
	"testing"
	"time"
)

func TestRenewPauseIsAtMostAQuarterOfTheLease(t *testing.T) {
	for lease, want := range map[time.Duration]time.Duration{
		time.Second: 250 * time.Millisecond, 7 * time.Second: time.Second, time.Minute: renewEvery,
	} {
		if got := renewPause(lease); got != want {
			t.Errorf("lease of %v: got %v, want %v", lease, got, want)
		}
	}
}
