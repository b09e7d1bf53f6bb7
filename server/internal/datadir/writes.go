package datadir

import (
	"slices"
	"sync"
	"time"
)

// failureTime is how long a failed write counts. It is longer than the pauses after which such writes are repeated.
const failureTime = 6 * time.Second

// Writes watches some writes to a disk, to notice that they fail or hang. It is safe for concurrent use.
type Writes struct {
	mu      sync.Mutex
	pending []time.Time // when each has begun, in ascending order
	failed  time.Time
}

// Begin notes a write. The caller passes the result to End.
func (w *Writes) Begin() time.Time {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	w.pending = append(w.pending, now)
	return now
}

// End notes the outcome of a write.
func (w *Writes) End(begin time.Time, failed bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	i := slices.Index(w.pending, begin)
	w.pending = slices.Delete(w.pending, i, i+1)
	if failed {
		w.failed = time.Now()
	}
}

// HasFailed reports whether a write has failed in the last seconds.
func (w *Writes) HasFailed() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return !w.failed.IsZero() && time.Since(w.failed) < failureTime
}

// Pending returns the age of the oldest write that has not ended, or 0.
func (w *Writes) Pending() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.pending) == 0 {
		return 0
	}
	return time.Since(w.pending[0])
}
