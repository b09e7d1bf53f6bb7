package replication

import (
	"context"
	"slices"
	"sync"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// ReviewDue returns a channel that delivers when Review may have something to do.
func (m *Manager) ReviewDue() <-chan struct{} { return m.reviewDue }

// Review does the controller's work: it replaces dead leaders, and removes dead brokers from in-sync sets. Each change
// is a compare-and-set, and a dead incarnation never returns. So a former controller that still runs does no harm.
func (m *Manager) Review(ctx context.Context, s metadata.Store) error {
	parts := m.allParts()
	if len(parts) == 0 {
		return nil
	}
	known := make([]*assignment, len(parts))
	for i, p := range parts {
		known[i] = p.assignment.Load()
	}
	short, cancel := context.WithTimeout(ctx, storeTime)
	defer cancel()
	brokers, _, err := catalog.LiveBrokers(short, s) // after the assignments, see replica.Lives
	if err != nil {
		return err
	}
	live := newLiveSet(brokers)
	var changes []catalog.PartChange
	var abandoned []*part
	for i, p := range parts {
		a, t := known[i], p.topic.Load()
		switch next, changed := a.Review(t.MinInSync, live.has); {
		case changed && next.HasLeader():
			changes = append(changes, p.change(a, next, next.Leader))
		case changed:
			p.log.Warn("partition has no leader, because no replica that is in sync is ready", "isr", a.stored.InSyncBrokers())
			changes = append(changes, p.change(a, next))
		case t.isLazy() && isAbandoned(a.Assignment):
			abandoned = append(abandoned, p)
		}
	}
	m.assignments.commit(ctx, changes...)
	var elections sync.WaitGroup
	for _, p := range abandoned {
		elections.Go(func() { p.electLongest(ctx) })
	}
	elections.Wait()
	return nil
}

// electLongest continues a partition that is not synced by batch, after all its in-sync replicas have crashed. The
// topic's setting accepts the loss of records that none of them has on disk, as it does with a single replica.
func (p *part) electLongest(ctx context.Context) {
	a := p.assignment.Load()
	logs := p.candidates(ctx, a)
	for _, one := range a.InSync {
		if !one.IsWithdrawn() || !slices.ContainsFunc(logs, func(l description) bool { return l.Broker == one.Broker }) {
			return
		}
	}
	if err := p.elect(ctx, a, longest(logs)); err != nil {
		p.log.Debug("partition has no leader yet", "err", err)
	}
}
