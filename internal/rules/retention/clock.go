// Package retention measures the age of records, for stores and the server. The time of day can be wrong, and deleted
// records do not return when it is corrected. Therefore the clock measures elapsed time and follows the time of day at
// once only over small differences.
//
// The package stores nothing. A store saves the result of Hands and passes it to Resume. Without a saved state it calls
// Begin.
package retention

import (
	"sync"
	"time"
)

// Source returns the current time.
type Source interface {
	// Wall is the time of day. It may be wrong, and it may jump either way.
	Wall() time.Time
	// Elapsed is the time since some moment of this process. It never jumps.
	Elapsed() time.Duration
}

// System returns the machine's clock.
func System() Source { return system{start: time.Now()} }

type system struct{ start time.Time }

func (c system) Wall() time.Time        { return time.Now() }
func (c system) Elapsed() time.Duration { return time.Since(c.start) }

// The clock follows the time of day at once over a gap of GapMax and less: a restart, a small correction. After a larger
// one it waits until the gap has been there for GapWait.
const (
	GapMax  = time.Hour
	GapWait = 24 * time.Hour
)

// Clock never goes back. It does not run before Begin or Resume.
type Clock struct {
	source Source

	mu    sync.Mutex
	time  time.Duration // since the Unix epoch
	seen  time.Duration // source.Elapsed at the last look
	apart time.Duration // how long the time of day has been further ahead than GapMax
}

// New returns a clock without hands.
func New(source Source) *Clock { return &Clock{source: source} }

// Hands is the state of a clock: its time since the Unix epoch, and how long the time of day has been far ahead of it.
type Hands struct{ Time, Apart time.Duration }

// Begin starts the clock at the time of day.
func (c *Clock) Begin() { c.Resume(Hands{Time: time.Duration(c.source.Wall().UnixNano())}) }

// Resume continues from the state that an earlier process saved.
func (c *Clock) Resume(h Hands) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.seen, c.time, c.apart = c.source.Elapsed(), h.Time, h.Apart
	c.lookLocked()
}

// Now is the time in milliseconds.
func (c *Clock) Now() int64 { return c.Hands().Time.Milliseconds() }

// Longest returns the largest possible age of ms, by the time of day if that is ahead of the clock. It must not be used
// to delete records.
func (c *Clock) Longest(ms int64) time.Duration {
	now := max(c.Now(), c.source.Wall().UnixMilli())
	return time.Duration(max(0, now-ms)) * time.Millisecond
}

// Hands advances the clock and returns its state.
func (c *Clock) Hands() Hands {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lookLocked()
	return Hands{Time: c.time, Apart: c.apart}
}

func (c *Clock) lookLocked() {
	wall, elapsed := time.Duration(c.source.Wall().UnixNano()), c.source.Elapsed()
	passed := max(0, elapsed-c.seen)
	c.seen = elapsed
	switch gap := wall - c.time - passed; {
	case gap > GapMax:
		c.time += passed
		c.apart += passed
		if c.apart >= GapWait {
			c.time, c.apart = wall, 0
		}
	case gap < -GapMax: // it is this clock that is ahead, and that it stays: only differences count
		c.time += passed
		c.apart = 0
	default:
		c.time = max(c.time, wall)
		c.apart = 0
	}
}
