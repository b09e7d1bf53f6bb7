package replication

import (
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// After a crash, a longer replica from outside the in-sync set may get the leadership. No deletion has waited for that
// replica. So the elected one first passes on its removals and its start, in the answers to fetches.

// nextLeader is such a replica.
type nextLeader struct {
	replica replica.Incarnation
	epoch   record.Epoch
	since   time.Time
}

// nextLeaderTime limits the wait for a next leader of an earlier version, which does not take the start.
const nextLeaderTime = 10 * time.Second

// prepareNextLeader reports whether a replica from outside the in-sync set may lead now.
func (d *driver) prepareNextLeader(next replica.Incarnation, epoch record.Epoch, takesStart bool) bool {
	if d.hasRemovals(next, epoch, d.storedRemovals()) && d.hasStart(next.Broker, epoch, d.trimmedTo()) {
		return true
	}
	d.mu.Lock()
	h := &d.removals.nextLeader
	if h.replica != next || h.epoch != epoch {
		*h = nextLeader{next, epoch, time.Now()}
	}
	overdue := time.Since(h.since) > nextLeaderTime
	if overdue && takesStart {
		h.since = time.Now()
	}
	d.mu.Unlock()
	if !overdue {
		return false
	}
	if takesStart {
		d.part.log.Warn("the next leader has not confirmed the last deletions", "leader", next.Broker, "do", "check its disk, or stop it")
		return false
	}
	d.part.log.Warn("the next leader is too old to confirm the last deletions; their records may return", "leader", next.Broker)
	return true
}

// refuseOrPassStart answers a fetch that the state machine has refused. The next leader gets the start, as committed.
func (d *driver) refuseOrPassStart(f *fetch, why error) {
	d.mu.Lock()
	h := d.removals.nextLeader
	d.mu.Unlock()
	start := d.trimmedTo()
	if h.replica != f.by() || h.epoch != f.Epoch || f.start >= start {
		f.refuse(why)
		return
	}
	f.from.Answer(reply{kind: replyRemovals, marks: marks{highWatermark: start, start: start}}.encode())
}
