package budget

import (
	"context"
	"errors"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Use says what a reservation is for.
type Use int

// The uses.
const (
	Read    Use = iota // unpacking and encoding records, until they count as a Share
	Request            // the buffer of a request, until it counts as a Share
	HTTP               // a request and its answer, for as long as the client takes
)

// Free is the number of bytes that need no reservation.
const Free = 256 << 10

// httpWait limits the wait of an HTTP request. Connections wait until they end.
const httpWait = 30 * time.Second

// ErrFull is the error for work that has got no memory.
var ErrFull = errcode.New(errcode.LimitExceeded, "other clients use all memory of limits.pending_total", "try again, or raise that limit")

// Reservation is the memory for one piece of work, which one goroutine does. It never waits while it has bytes, so
// reservations cannot block each other for good. A nil Reservation covers everything.
type Reservation struct {
	budget  *Budget
	use     Use
	covered int
	pool    poolID
	counted int64 // in pool; less than covered if that exceeds the pool
}

// NewReservation returns an empty reservation.
func (b *Budget) NewReservation(use Use) *Reservation {
	if b == nil {
		return nil
	}
	return &Reservation{budget: b, use: use}
}

func (r *Reservation) poolFor(bytes int) poolID {
	switch isLarge := int64(bytes) > r.budget.max.Load()/largePart; {
	case r.use == HTTP:
		return slowClients
	case r.use == Request && isLarge:
		return largeRequests
	case r.use == Request:
		return usualRequests
	case isLarge:
		return largeReads
	}
	return usualReads
}

// Try makes the reservation cover at least so many bytes, if that needs no wait.
func (r *Reservation) Try(bytes int) bool {
	if r == nil || bytes <= max(r.covered, Free) {
		return true
	}
	id := r.poolFor(bytes)
	if !r.move(id, r.budget.clamp(id, bytes)) {
		return false
	}
	r.covered = bytes
	return true
}

// move replaces the counted bytes if there is room. Only a reservation that is in the pool may pass its waiters.
func (r *Reservation) move(id poolID, bytes int64) (moved bool) {
	b := r.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	b.pools[r.pool].reserved -= r.counted
	isInPool := r.counted > 0 && r.pool == id
	moved = isInPool && bytes <= r.counted || (isInPool || len(b.pools[id].queue) == 0) && b.fitsLocked(id, bytes)
	if moved {
		r.pool, r.counted = id, bytes
	}
	b.pools[r.pool].reserved += r.counted
	b.grantLocked()
	return moved
}

// Wait is Try with a wait, before which it releases the reservation. So the caller must have dropped its buffers. The
// error is ErrFull.
func (r *Reservation) Wait(ctx context.Context, bytes int) error {
	if r.Try(bytes) {
		return nil
	}
	r.Release()
	if r.use == HTTP {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, httpWait)
		defer cancel()
	}
	id := r.poolFor(bytes)
	counted := r.budget.clamp(id, bytes)
	if !r.budget.await(ctx, id, counted) {
		return ErrFull
	}
	r.pool, r.counted = id, counted
	r.covered = bytes
	return nil
}

// Admit returns a function that waits for the memory of a batch or record, and of two copies of it.
func (r *Reservation) Admit(ctx context.Context) func(bytes int) error {
	return func(bytes int) error { return r.Wait(ctx, 3*bytes) }
}

var errShort = errors.New("the reservation cannot grow now")

// Run is for work whose need is known only while it runs. The work has base bytes, and calls cover with what it needs
// beyond them. After an error from cover, it drops its buffers and returns that error. Run then waits and repeats it.
func (r *Reservation) Run(ctx context.Context, base int, work func(cover func(bytes int) error) error) error {
	wanted := base
	cover := func(bytes int) error {
		bytes = base + bytes/Step*Step
		if r.Try(bytes) {
			return nil
		}
		wanted = max(bytes, 2*wanted) // this limits the repetitions
		return errShort
	}
	for {
		err := r.Wait(ctx, wanted)
		if err == nil {
			err = work(cover)
		}
		if !errors.Is(err, errShort) {
			return err
		}
	}
}

// Bytes returns how many bytes the reservation covers.
func (r *Reservation) Bytes() int {
	if r == nil {
		return 0
	}
	return r.covered
}

// IsHeld reports whether the reservation has bytes.
func (r *Reservation) IsHeld() bool { return r != nil && r.covered > 0 }

// IsAwaited reports whether it has bytes while others wait.
func (r *Reservation) IsAwaited() bool { return r.IsHeld() && r.budget.waiters.Load() > 0 }

// Idle keeps the bytes for work that pauses, in a part of the budget for which nothing waits. If it returns false, the
// caller must release them.
func (r *Reservation) Idle() bool {
	return !r.IsHeld() || r.pool == idleReaders || r.move(idleReaders, int64(r.covered))
}

// Shrink returns all but so many bytes.
func (r *Reservation) Shrink(bytes int) {
	if r != nil && bytes < r.covered {
		r.move(r.pool, min(r.counted, int64(bytes)))
		r.covered = bytes
	}
}

// Release returns all bytes. The reservation can be used again.
func (r *Reservation) Release() { r.Shrink(0) }

type contextKey struct{}

// NewContext attaches the reservation of a request to its context.
func NewContext(ctx context.Context, r *Reservation) context.Context {
	return context.WithValue(ctx, contextKey{}, r)
}

// FromContext returns that reservation, or nil.
func FromContext(ctx context.Context) *Reservation {
	r, _ := ctx.Value(contextKey{}).(*Reservation)
	return r
}
