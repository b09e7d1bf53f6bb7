package commitlog

import (
	"context"
	"syscall"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

type wakeCounter struct {
	Driver
	wakes int
}

func (c *wakeCounter) Wake() time.Time {
	c.wakes++
	return time.Time{}
}

type trimmableLog struct{ Log }

func (trimmableLog) Trim(_ context.Context, to record.Offset) (record.Offset, error) { return to, nil }

func TestOnlyFailedWritesAndTrimsWakeALeader(t *testing.T) {
	driver := new(wakeCounter)
	disk := diskWatch{route: new(router)}
	disk.route.current.Store(&route{driver: driver})
	expect := func(wakes int, err error) {
		t.Helper()
		if driver.wakes != wakes {
			t.Errorf("%d wakes after the result %v, want %d", driver.wakes, err, wakes)
		}
	}
	expect(0, disk.write(func() error { return nil }))
	expect(1, disk.write(func() error { return syscall.EIO }))
	expect(2, disk.trim(t.Context(), trimmableLog{}, 1))
}
