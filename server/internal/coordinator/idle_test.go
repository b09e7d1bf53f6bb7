package coordinator

import (
	"testing"
	"time"
)

func TestIdleSecondsOfABusyMemberAreNotUnknown(t *testing.T) {
	if got := idleSeconds(100 * time.Microsecond); got != 0.001 {
		t.Errorf("got %v", got)
	}
}
