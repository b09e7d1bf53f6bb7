package fetch

import (
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/link"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// followerPause is how long a partition is read from its leader after it has left a follower. Reports of the ISR have no
// version, so without the pause, a follower that is cut off could win its readers back with each outdated report.
const followerPause = 10 * time.Second

// followerChoice selects the follower from which a partition is read.
type followerChoice struct {
	broker      link.Broker // the zero value stands for the leader
	pausedUntil time.Time
}

// update applies a report of the suitable followers. It spreads the partitions over them.
func (c *followerChoice) update(followers []link.Broker, id partition.ID, now time.Time) {
	switch {
	case slices.Contains(followers, c.broker):
	case c.broker != link.Broker{}:
		c.pause(now)
	case len(followers) > 0 && !now.Before(c.pausedUntil):
		c.broker = followers[uint(id)%uint(len(followers))]
	}
}

// pause selects the leader for at least followerPause.
func (c *followerChoice) pause(now time.Time) {
	*c = followerChoice{pausedUntil: now.Add(followerPause)}
}

// readsFollowerLocked reports whether the partition is fetched from a follower.
func (p *partitionState) readsFollowerLocked() bool {
	return p.follower != nil && p.follower.state != unreachable
}

// returnToLeader makes the leader serve a partition after a failure, because the cause may be at the follower. Only
// goroutines of wg may call it.
func (f *Fetcher) returnToLeader(p *partitionState) {
	f.mu.Lock()
	moved := false
	if p.follower != nil {
		p.choice.pause(time.Now())
		moved = f.routeLocked(p)
	}
	f.mu.Unlock()
	if moved {
		f.interrupt()
	}
}
