package commitlog

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestDeadlineBeginsAtItsFirstUse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &Deadline{Parent: t.Context(), Limit: time.Second}
		defer d.Cancel()
		<-time.After(time.Minute)
		begin := time.Now()
		child, cancel := context.WithCancel(d)
		defer cancel()
		if <-child.Done(); time.Since(begin) != time.Second || !errors.Is(context.Cause(child), context.DeadlineExceeded) {
			t.Errorf("after %v: %v", time.Since(begin), context.Cause(child))
		}
	})
}

func TestDeadlineEndsWithCancelWhetherUsedOrNot(t *testing.T) {
	for _, used := range []bool{false, true} {
		d := &Deadline{Parent: t.Context(), Limit: time.Hour}
		if used && d.Err() != nil {
			t.Fatal(d.Err())
		}
		if d.Cancel(); !errors.Is(d.Err(), context.Canceled) {
			t.Errorf("used %t: %v", used, d.Err())
		}
	}
}
