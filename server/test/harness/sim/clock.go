package sim

import (
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// wallClock is the retention.Source of a machine.
type wallClock struct{ offset atomic.Int64 }

func (c *wallClock) Wall() time.Time        { return time.Now().Add(time.Duration(c.offset.Load())) }
func (c *wallClock) Elapsed() time.Duration { return time.Duration(time.Now().UnixNano()) }

// SetClock makes the wall clock of a broker wrong by an offset, also after a restart. It reaches retention, tiering,
// the cleaner, the limits of streams and schedules. The timestamps of records and the coordinators keep the right time.
func SetClock(c *testcluster.Cluster, b *testcluster.Broker, offset time.Duration) {
	machineOf(c, b).clock.offset.Store(int64(offset))
}
