package cluster

import (
	"context"
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// The metadata of a level below broker.LevelMin lacks only newer kinds of entries. So a migration changes only the level,
// in one transaction. Afterwards, the brokers of older releases refuse the cluster.

// checkNoneTooOld refuses to start beside a broker that is older than the previous release. A killed broker stays
// registered until its session ends, so the start waits for that.
func (n *Node) checkNoneTooOld(ctx context.Context, s metadata.Store) error {
	live, _, err := catalog.LiveBrokers(ctx, s)
	at := slices.IndexFunc(live, func(b catalog.LiveBroker) bool { return b.Level < broker.LevelMin })
	if err != nil || at < 0 {
		return err
	}
	what := fmt.Sprintf("broker %d is registered with version %.40s, which is older than 0.7.0", live[at].ID, live[at].Software)
	if err := n.awaitSessions(ctx, s, what+"; its session may still end"); err != nil {
		return err
	}
	return fmt.Errorf("%w: %s; stop all brokers before you upgrade them, or upgrade them to 0.7.0 first", ErrRefused, what)
}

// migrateLevel raises an older cluster to broker.LevelMin, and returns its level. It does not wait for absent brokers.
func (n *Node) migrateLevel(ctx context.Context, s metadata.Store) (int, error) {
	for {
		c, err := catalog.ReadCluster(ctx, s)
		if err != nil || c.Level >= broker.LevelMin {
			return c.Level, err
		}
		if c.Level == 0 {
			return 0, fmt.Errorf("%w: the metadata of the cluster has disappeared during the start; start again", ErrRefused)
		}
		n.log.Info("migrating the metadata of an older release", "from", c.Level, "to", broker.LevelMin)
		if err := catalog.RaiseLevel(ctx, s, c.Level, broker.LevelMin); err != nil {
			return c.Level, err
		}
	}
}
