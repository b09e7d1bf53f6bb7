package commitlog

import (
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/log/ageclock"
)

// clockStepMax is the largest step of the wall clock after which an inventory stays in use. A new one limits each wait to
// its own length.
const clockStepMax = 2 * time.Second

// inventoryClock is the wall clock of one inventory. It is immutable.
type inventoryClock struct {
	*ageclock.Clock
	wall  time.Time // at the beginning
	began time.Time // the same moment, with a monotonic reading
}

// expected returns the time that the wall clock shows unless it was set.
func (c *inventoryClock) expected() time.Time { return c.wall.Add(time.Since(c.began)) }

// now returns the wall clock in milliseconds. It follows no large step ahead, which only the next inventory can handle.
func (c *inventoryClock) now() int64 {
	return min(c.Wall().UnixMilli(), c.expected().Add(clockStepMax).UnixMilli())
}

// wasClockSet reports whether the inventory must be built again for that reason. inv may be nil.
func (inv *inventory) wasClockSet() bool {
	return inv != nil && inv.exact && inv.clock.Wall().Sub(inv.clock.expected()).Abs() > clockStepMax
}

// arrivalTime returns the time from which a new record ages, in milliseconds.
func (inv *inventory) arrivalTime() int64 {
	if inv.Rules().FollowsWallClock() {
		return inv.clock.now()
	}
	return inv.clock.Late().UnixMilli()
}
