package tier

import (
	"context"
	"errors"
	"sync/atomic"
	"time"
)

// ErrPending is the cause of a read that has ended because of WithPatience. The download continues.
var ErrPending = errors.New("their download has not ended")

// TurnTime is the patience of a reader that also serves other partitions, and its pause after ErrPending.
const TurnTime = 100 * time.Millisecond

// Turns gives the patience to a reader of several partitions. After one has used it up, the next ones only start their
// downloads, so the waits do not add up. The zero value is ready. It is safe for concurrent use.
type Turns struct {
	pendingAt atomic.Pointer[time.Time] // of the last ErrPending
}

// Context returns the context for the reads of one partition.
func (t *Turns) Context(ctx context.Context) context.Context {
	if at := t.pendingAt.Load(); at != nil && time.Since(*at) < TurnTime {
		return WithPatience(ctx, time.Millisecond)
	}
	return WithPatience(ctx, TurnTime)
}

// Note takes the result of such a read.
func (t *Turns) Note(err error) {
	if errors.Is(err, ErrPending) {
		t.pendingAt.Store(new(time.Now()))
	}
}

type patienceKey struct{}

// WithPatience makes reads wait for a download only until it has run for some time. 0 restores the default. Unlike a
// deadline, it does not interrupt local reads or transfers between brokers.
func WithPatience(ctx context.Context, d time.Duration) context.Context {
	return context.WithValue(ctx, patienceKey{}, d)
}

// PatienceOf returns the argument of WithPatience, or 0.
func PatienceOf(ctx context.Context) time.Duration {
	d, _ := ctx.Value(patienceKey{}).(time.Duration)
	return d
}

type sharedWaitKey struct{}

// WithSharedWait is for a request that searches several partitions, and continues after an error. Its failed searches
// together take about as long as one read of a bucket that hangs. Successful ones do not count, so the bucket may be slow.
func WithSharedWait(ctx context.Context) context.Context {
	return context.WithValue(ctx, sharedWaitKey{}, new(atomic.Int64))
}

// BeginSearch returns the context for one such search, and a function to call if that fails. Searches may be concurrent.
func BeginSearch(ctx context.Context) (_ context.Context, noteFailure func()) {
	total, isShared := ctx.Value(sharedWaitKey{}).(*atomic.Int64) // nanoseconds in failed searches
	if !isShared {
		return ctx, func() {}
	}
	begin := time.Now()
	spent := time.Duration(total.Load())
	if spent > 0 {
		ctx = WithPatience(ctx, max(readWait-spent, time.Millisecond))
	}
	return ctx, func() { total.Store(int64(spent + time.Since(begin))) } // Add would count concurrent waits repeatedly
}

type abortedKey struct{}

// WithAborted works like Reader.KeepAborted, also for a read at another broker. It is for repairs, which need the stored
// bytes. Cursors do not use it, because only the leader is sure to have the outcomes of evicted transactions.
func WithAborted(ctx context.Context) context.Context {
	return context.WithValue(ctx, abortedKey{}, true)
}

// KeepsAborted returns true after WithAborted.
func KeepsAborted(ctx context.Context) bool { return ctx.Value(abortedKey{}) != nil }

type sparseKey struct{}

// WithoutReadAhead is for reads that probably skip the next records.
func WithoutReadAhead(ctx context.Context) context.Context {
	return context.WithValue(ctx, sparseKey{}, true)
}

// ReadsAhead returns false after WithoutReadAhead.
func ReadsAhead(ctx context.Context) bool { return ctx.Value(sparseKey{}) == nil }
