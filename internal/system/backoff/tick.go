package backoff

import (
	"context"
	"time"
)

// NextTick returns a channel that delivers at the next multiple of a period. Periodic tasks that wait for it wake the
// process together. In an idle process, separate wake-ups cost more than the tasks.
func NextTick(period time.Duration) <-chan time.Time {
	now := time.Now()
	return time.After(now.Truncate(period).Add(period).Sub(now))
}

// AwaitTick waits for NextTick. It returns false when ctx has ended.
func AwaitTick(ctx context.Context, period time.Duration) bool {
	select {
	case <-NextTick(period):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
