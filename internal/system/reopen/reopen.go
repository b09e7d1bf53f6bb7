// Package reopen has the rule for retrying partitions that are offline: when the next attempt is due, how many run at
// the same time, and which failures are logged.
//
// Keep a Schedule in each partition and a Runner for each store, because attempts at one store may all hang:
//
//	runner.Run(ctx, func(now time.Time) {
//		for _, p := range partitions {
//			if p.schedule.IsDue(now) && !runner.TryGo(func() { p.attempt(ctx) }) {
//				return // the others follow at the next check
//			}
//		}
//	})
//
// After a failed attempt, call Schedule.Fail, and log the error if Schedule.IsNewReason reports true. After a success,
// set the Schedule to its zero value.
package reopen

import (
	"context"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
)

// pause returns the pause after this many failures in a row. Temporary faults end soon, and the effect of a repair is
// visible within half a minute. The jitter spreads the retries of partitions that failed together.
func pause(failures int) time.Duration {
	return backoff.Backoff{Min: time.Second, Max: 30 * time.Second, Jitter: 0.25}.Pause(failures)
}

// Schedule says when the next attempt for one partition is due. The zero value has none. It is not safe for concurrent
// use.
type Schedule struct {
	due      time.Time // zero: no attempt is scheduled
	failures int       // in a row
	reason   string    // last reason passed to IsNewReason
}

// Fail counts a failed attempt and schedules the next one after a pause that grows with each failure in a row.
func (s *Schedule) Fail(now time.Time) {
	s.failures++
	s.due = now.Add(pause(s.failures))
}

// Postpone repeats a scheduled attempt after the shortest pause and counts no failure. Use it if the attempt could not
// be made, for example because the store's plugin was being replaced.
func (s *Schedule) Postpone(now time.Time) {
	if !s.due.IsZero() {
		s.due = now.Add(pause(1))
	}
}

// Due returns the time of the next attempt, or the zero time if none is scheduled.
func (s *Schedule) Due() time.Time { return s.due }

// SetDue schedules the next attempt for t.
func (s *Schedule) SetDue(t time.Time) { s.due = t }

// Restart schedules an attempt for now and forgets earlier failures, for example because the store was repaired.
func (s *Schedule) Restart(now time.Time) { s.due, s.failures = now, 0 }

// Cancel removes the scheduled attempt.
func (s *Schedule) Cancel() { s.due = time.Time{} }

// IsSet reports whether an attempt is scheduled.
func (s *Schedule) IsSet() bool { return !s.due.IsZero() }

// IsDue reports whether an attempt is scheduled for now or earlier.
func (s *Schedule) IsDue(now time.Time) bool { return s.IsSet() && !now.Before(s.due) }

// IsNewReason reports whether err differs from the error of the previous call. Log only those: a partition that stays
// offline would fill the log.
func (s *Schedule) IsNewReason(err error) bool {
	isNew := s.reason != err.Error()
	s.reason = err.Error()
	return isNew
}

const (
	// checkInterval is the time between two searches for attempts that are due.
	checkInterval = 250 * time.Millisecond
	// concurrentMax is the number of concurrent attempts of a Runner. Each of them may hang.
	concurrentMax = 8
)

// Runner runs a limited number of attempts concurrently. The zero value is ready for use.
type Runner struct {
	mu      sync.Mutex
	running int
	work    sync.WaitGroup
}

// TryGo runs attempt in a new goroutine. If too many are running, it does nothing and returns false.
func (r *Runner) TryGo(attempt func()) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.running == concurrentMax {
		return false
	}
	r.running++
	r.work.Go(func() {
		defer func() {
			r.mu.Lock()
			defer r.mu.Unlock()
			r.running--
		}()
		attempt()
	})
	return true
}

// Run calls check every 250 ms until ctx ends. It returns when all attempts have ended.
func (r *Runner) Run(ctx context.Context, check func(now time.Time)) {
	defer r.work.Wait()
	for backoff.AwaitTick(ctx, checkInterval) {
		check(time.Now())
	}
}
