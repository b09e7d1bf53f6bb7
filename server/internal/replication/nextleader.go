package replication

import (
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// After a crash, a longer replica from outside the in-sync set may get the leadership. No deletion has waited for that
// replica. So the elected leader first passes on its removals and its start, in the answers to fetches.

// nextLeader is a replica from outside the in-sync set that waits for the leadership.
type nextLeader struct {
	replica replica.Incarnation
	epoch   record.Epoch
	since   time.Time
}

// nextLeaderTime is the pause between two warnings about a next leader that does not confirm the deletions.
const nextLeaderTime = 10 * time.Second

// prepareNextLeader reports whether a replica from outside the in-sync set may lead now.
func (d *driver) prepareNextLeader(next replica.Incarnation, epoch record.Epoch) bool {
	if d.hasRemovals(next, epoch, d.storedRemovals()) && d.hasStart(next.Broker, epoch, d.trimmedTo()) {
		return true
	}
	d.mu.Lock()
	waiting := &d.removals.nextLeader
	if waiting.replica != next || waiting.epoch != epoch {
		*waiting = nextLeader{next, epoch, time.Now()}
	}
	overdue := time.Since(waiting.since) > nextLeaderTime
	if overdue {
		waiting.since = time.Now()
	}
	d.mu.Unlock()
	if overdue {
		d.part.log.Warn("the next leader has not confirmed the last deletions", "leader", next.Broker, "do", "check its disk, or stop it")
	}
	return false
}

// refuseOrPassStart answers a fetch that the state machine has refused. The next leader gets the start, as committed.
func (d *driver) refuseOrPassStart(f *fetch, why error) {
	d.mu.Lock()
	waiting := d.removals.nextLeader
	d.mu.Unlock()
	start := d.startFor(f)
	if waiting.replica != f.by() || waiting.epoch != f.Epoch || f.start >= start {
		f.refuse(why)
		return
	}
	f.from.Answer(reply{kind: replyRemovals, marks: marks{highWatermark: start, start: start}}.encode())
}
