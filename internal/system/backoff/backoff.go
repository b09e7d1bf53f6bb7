// Package backoff has the pauses between repeated attempts, and between the rounds of periodic tasks.
package backoff

import (
	"context"
	"math/rand/v2"
	"time"
)

// Backoff doubles the pause with each failure in a row, from Min up to Max.
type Backoff struct {
	Min, Max time.Duration
	// Jitter is the largest part of a pause that is taken off at random, in [0, 1]. It spreads attempts that failed
	// together.
	Jitter float64
}

// Pause returns the pause after this many failures in a row, counted from 1.
func (b Backoff) Pause(failures int) time.Duration {
	d := b.Max
	if shift := max(failures, 1) - 1; shift < 30 && b.Min < b.Max>>shift {
		d = b.Min << shift
	}
	return d - time.Duration(rand.Float64()*b.Jitter*float64(d))
}

// Wait waits for the pause after this many failures in a row, or returns why ctx has ended.
func (b Backoff) Wait(ctx context.Context, failures int) error {
	return Sleep(ctx, b.Pause(failures))
}

// Sleep waits for d, or until ctx ends. It returns why ctx has ended, or nil.
func Sleep(ctx context.Context, d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-ctx.Done():
	}
	return context.Cause(ctx)
}
