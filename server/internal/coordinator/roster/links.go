package roster

import (
	"context"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
)

const (
	// linksCheck is how often the connections to other brokers are checked. It also limits a question about theirs.
	linksCheck = time.Second
	// cutTime is how long a running broker may be unreachable before the groups move. A new connection takes less.
	cutTime = 2 * time.Second
)

// followLinks moves the groups away while this broker cannot reach another one, until Close. A coordinator needs all
// brokers: they lead the partitions that it reads, and pass on the requests of their clients.
func (r *Roster) followLinks() {
	complete := time.Now()
	for backoff.AwaitTick(r.ctx, linksCheck) {
		if r.broker.Peers().ReachesAll() {
			complete = time.Now()
		}
		if time.Since(complete) < cutTime {
			continue
		}
		for _, cp := range r.Partitions() {
			cp.yield(r.ctx)
		}
	}
}

// yield hands the partition over to a broker that reaches all others. If there is none, a move would gain nothing.
func (cp *Partition) yield(ctx context.Context) {
	b := cp.roster.broker
	state, _ := b.Peers().State()
	for _, m := range state.Members {
		if b.Groups().Leader(cp.id) != b.ID() || m.ID == b.ID() || !m.Runs() {
			continue
		}
		limited, cancel := context.WithTimeout(ctx, linksCheck)
		got, err := callLinks.remote.Ask(limited, b.Peers().Sender(), m.ID, target{cp.id})
		cancel()
		if err == nil && got.ReachesAll {
			b.Groups().Yield(ctx, cp.id, m.ID)
		}
	}
}
