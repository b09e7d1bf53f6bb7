// Package wake lets one goroutine wake another without blocking.
package wake

import (
	"context"
	"time"
)

// Raise fills a channel with a buffer of one element, unless it is full. Its receiver therefore wakes at least once after
// the last call.
func Raise(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Signal wakes one goroutine. It needs a buffer of one element.
type Signal chan struct{}

// Raise wakes the goroutine, or makes its next wait return at once.
func (s Signal) Raise() { Raise(s) }

// Clear takes back a Raise that has woken no goroutine yet.
func (s Signal) Clear() {
	select {
	case <-s:
	default:
	}
}

// Wait waits until the signal is raised or the timer, which may be nil, fires. It returns false if ctx has ended.
func (s Signal) Wait(ctx context.Context, timer <-chan time.Time) bool {
	select {
	case <-s:
	case <-timer:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
