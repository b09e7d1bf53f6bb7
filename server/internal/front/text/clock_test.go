package text

import (
	"strings"
	"testing"
	"time"
)

func TestTimeoutsDoNotCountFromTheWallClock(t *testing.T) {
	c, _ := listener(t, 1<<20)
	now := time.Now()
	c.keepalive.lastInput.Store(steadyMS(now))
	c.pub.message.NowMS = now.Add(time.Hour).UnixMilli() // the wall clock has stepped
	if left := c.due(time.Second) - steadyMS(now); left != 1000 {
		t.Errorf("a publish has %d ms", left)
	}
	since := c.keepalive.silentSince(steadyTime(c.keepalive.lastInput.Load()))
	if isMonotonic := strings.Contains(since.String(), " m="); !isMonotonic || now.Sub(since).Abs() >= time.Millisecond {
		t.Errorf("the client has been silent since %v, want %v", since, now)
	}
}
