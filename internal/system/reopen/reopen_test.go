package reopen

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestScheduleFailGrowsPauseUpToHalfAMinute(t *testing.T) {
	var s Schedule
	now := time.Now()
	if s.IsSet() || s.IsDue(now) {
		t.Fatal("the zero value has an attempt")
	}
	for _, longest := range []time.Duration{1, 2, 4, 8, 16, 30, 30} {
		longest *= time.Second
		s.Fail(now)
		if s.IsDue(now.Add(longest*3/4 - time.Nanosecond)) {
			t.Errorf("due before three quarters of %s", longest)
		}
		if !s.IsDue(now.Add(longest)) {
			t.Errorf("not due after %s", longest)
		}
	}
}

func TestSchedulePostponeCountsNoFailure(t *testing.T) {
	var s Schedule
	now := time.Now()
	s.Postpone(now)
	if s.IsSet() {
		t.Error("Postpone scheduled an attempt where none was")
	}
	s.SetDue(now)
	s.Postpone(now)
	if s.IsDue(now) || !s.IsDue(now.Add(time.Second)) {
		t.Error("the attempt was not postponed by the shortest pause")
	}
	if s.Fail(now); !s.IsDue(now.Add(time.Second)) {
		t.Error("the first failure has a longer pause")
	}
	if s.Cancel(); s.IsSet() {
		t.Error("Cancel left an attempt")
	}
}

func TestScheduleIsNewReasonComparesWithTheLastOne(t *testing.T) {
	var s Schedule
	for i, step := range []struct {
		text string
		want bool
	}{{"a", true}, {"a", false}, {"b", true}, {"a", true}} {
		if got := s.IsNewReason(errors.New(step.text)); got != step.want {
			t.Errorf("call %d with %q: %t", i, step.text, got)
		}
	}
}

func TestRunnerLimitsConcurrentAttempts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		var r Runner
		started, refused := 0, 0
		hang := make(chan struct{})
		go r.Run(ctx, func(time.Time) {
			for range concurrentMax + 1 {
				if !r.TryGo(func() { <-hang }) {
					refused++
					return
				}
				started++
			}
		})
		<-time.After(10 * checkInterval) // of the fake clock
		synctest.Wait()
		if started != concurrentMax || refused != 10 {
			t.Errorf("%d attempts started, %d refused", started, refused)
		}
		cancel()
		synctest.Wait()
		close(hang)
		synctest.Wait()
		if r.running != 0 {
			t.Errorf("%d attempts are still running", r.running)
		}
	})
}
