//go:build linux && !portable

package fairtimeout

import (
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/testenv"
)

func TestWaitEndsUnlessTheProcessIsStarved(t *testing.T) {
	const limit, loop = 400 * time.Millisecond, "while :; do :; done"
	for _, test := range []struct {
		name, script string
		harm         func(t *testing.T, pid int)
		ends         bool
	}{
		{"blocked", "exec sleep 600", func(*testing.T, int) {}, true},
		{"endless loop", loop, func(*testing.T, int) {}, true},
		{"stopped", loop, func(_ *testing.T, pid int) { _ = testenv.Signal(pid, syscall.SIGSTOP) }, true},
		{"starved", loop, func(t *testing.T, pid int) { testenv.Starve(t, pid) }, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			child := exec.Command("sh", "-c", test.script)
			if err := child.Start(); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = child.Process.Kill(); _ = child.Wait() })
			test.harm(t, child.Process.Pid)
			done, wait := make(chan struct{}), 4*limit
			if test.ends {
				wait = time.Minute
			}
			defer time.AfterFunc(wait, func() { close(done) }).Stop()
			if ends := Wait(done, func() int { return child.Process.Pid }, limit); ends != test.ends {
				t.Errorf("the limit was reached: %v", ends)
			}
		})
	}
}

func TestStretchFollowsSlowStartUpToABound(t *testing.T) {
	for start, want := range map[time.Duration]time.Duration{
		0: time.Second, 2 * time.Second: time.Second, 7 * time.Second: 3500 * time.Millisecond, time.Hour: 30 * time.Second,
	} {
		if got := Stretch(time.Second, start); got != want {
			t.Errorf("after a start of %v, the limit is %v", start, got)
		}
	}
}
