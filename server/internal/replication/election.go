package replication

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// ReviewDue returns a channel that delivers when Review may have something to do.
func (m *Manager) ReviewDue() <-chan struct{} { return m.due.review }

func (m *Manager) requestReview(parts ...*part) {
	m.reviewLater(parts...)
	m.due.review.Raise()
}

// reviewLater includes partitions in the next review.
func (m *Manager) reviewLater(parts ...*part) {
	for _, p := range parts {
		m.due.reviews.add(p.id)
	}
}

// Review does the controller's work: it replaces dead leaders, and removes dead brokers from in-sync sets. Each change
// is a compare-and-set, and a dead incarnation never returns. So a former controller that still runs does no harm.
func (m *Manager) Review(ctx context.Context, s metadata.Store) error {
	var parts []*part
	for id := range m.due.reviews.drain() {
		if p := m.part(id); p != nil {
			parts = append(parts, p)
		}
	}
	if len(parts) == 0 {
		return nil
	}
	slices.SortFunc(parts, compareParts) // concurrent changes by other brokers then conflict with few transactions
	known := make([]*assignment, len(parts))
	for i, p := range parts {
		known[i] = p.assignment.Load()
	}
	short, cancel := context.WithTimeout(ctx, storeTime)
	defer cancel()
	brokers, _, err := catalog.LiveBrokers(short, s) // after the assignments, see replica.Lives
	if err != nil {
		m.reviewLater(parts...)
		return err
	}
	live := newLiveSet(brokers)
	var changes []catalog.PartChange
	var abandoned []*part
	for i, p := range parts {
		a, t := known[i], p.topic.Load()
		switch next, changed := a.Review(t.MinInSync, live.has); {
		case changed && next.HasLeader():
			changes = append(changes, p.change(a, m.withoutDead(a, next), next.Leader))
		case changed:
			p.log.Warn("partition has no leader, because no replica that is in sync is ready", "isr", a.stored.InSyncBrokers())
			changes = append(changes, p.change(a, next))
		case (t.isLazy() || a.stored.Recovering) && isAbandoned(a.Assignment):
			abandoned = append(abandoned, p)
		default:
			continue
		}
		m.reviewLater(p) // the change may fail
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
// It also continues a partition after a recovery of the metadata, when all its replicas have reported their logs.
func (p *part) electLongest(ctx context.Context) {
	a := p.assignment.Load()
	logs, silent := p.candidates(ctx, a)
	if len(silent) > 0 {
		p.log.Debug("partition has no leader yet", "err", errSilent(p.served.Address(), silent, len(logs) > 0))
		return
	}
	for _, one := range a.InSync {
		if !one.IsWithdrawn() || !slices.ContainsFunc(logs, func(l description) bool { return l.Broker == one.Broker }) {
			return
		}
	}
	if err := p.elect(ctx, a, logs); err != nil {
		p.log.Debug("partition has no leader yet", "err", err)
	}
}

// Election is the result of an unclean election.
type Election struct {
	Leader  int32
	Epoch   record.Epoch
	End     record.Offset // of the new leader's log; records from there on are lost
	Certain record.Offset // up to here that log certainly has the committed records, and no others
	// Committed is the highest high watermark that the running replicas and this broker know. The true one may be
	// higher.
	Committed record.Offset
	Lost      []int32 // the brokers that were in sync
	Silent    []int32 `json:",omitempty"` // the running brokers that a forced election has ignored
}

// ElectUnclean makes the running replica with the longest log the leader of a partition that has none. With dryRun it
// only returns what would happen. Without force, every running broker must have described its replica.
func (m *Manager) ElectUnclean(ctx context.Context, id catalog.PartID, dryRun, force bool) (Election, *errcode.Error) {
	p := m.part(id)
	if p == nil {
		return Election{}, ErrSingleReplica
	}
	name := p.served.Address()
	a, logs, silent, fault := p.awaitCandidates(ctx)
	switch {
	case fault != nil:
		return Election{}, fault
	case len(silent) > 0 && (!force || len(logs) == 0):
		return Election{}, errSilent(name, silent, len(logs) > 0)
	case len(logs) == 0:
		return Election{}, errcode.New(errcode.StorageUnavailable, "no replica of "+name+" is available",
			fmt.Sprintf("start one of the brokers %v", a.Replicas))
	}
	best, fault := p.winnerOf(ctx, a, logs)
	if fault != nil {
		return Election{}, fault
	}
	e := Election{
		Leader: best.Broker, Epoch: a.Epoch + 1, End: best.End, Certain: best.HighWatermark,
		Committed: p.served.HighWatermark(), Lost: a.stored.InSyncBrokers(), Silent: silent,
	}
	for _, l := range logs {
		if _, inSync := a.Entry(l.Broker); inSync {
			return Election{}, errcode.New(errcode.BadArgs,
				fmt.Sprintf("broker %d has all records of %s, and is about to lead it", l.Broker, name), "no unclean election is needed")
		}
		e.Committed = max(e.Committed, l.HighWatermark)
	}
	if dryRun {
		return e, nil
	}
	return e, p.elect(ctx, a, logs)
}

// hasFailedLeader reports whether the leader runs without a usable log. If it is alone in sync, it stays the leader
// then. A silent one does not count, because its log may be intact.
func (p *part) hasFailedLeader(ctx context.Context, a *assignment) bool {
	_, err := p.describeAt(ctx, a.Leader.Broker)
	return errors.Is(err, errNotOpen)
}

// ErrSingleReplica refuses an election for a partition with one replica.
var ErrSingleReplica = errcode.New(errcode.BadArgs, "the partition has a single replica, so no other can lead it", "start its broker")

// winnerOf describes the log with which an unclean election continues.
func (p *part) winnerOf(ctx context.Context, a *assignment, logs []description) (description, *errcode.Error) {
	winner, err := p.withUploaded(ctx, mostComplete(a.Assignment, logs))
	if err != nil {
		what := fmt.Sprintf("the election for %s needs object storage, which may have more records than the replicas: %v", p.served.Address(), err)
		return winner, errcode.Wrap(errcode.StorageUnavailable, err, what, "try again when object storage answers; trunkline doctor shows its state")
	}
	return winner, nil
}

// elect makes the most complete of some logs the leader, although it is not in sync.
func (p *part) elect(ctx context.Context, a *assignment, logs []description) *errcode.Error {
	winner, fault := p.winnerOf(ctx, a, logs)
	if fault != nil {
		return fault
	}
	ctx, cancel := context.WithTimeout(ctx, storeTime)
	defer cancel()
	leader := replica.Incarnation{Broker: winner.Broker, Number: winner.Incarnation}
	c := p.change(a, a.WithUncleanLeader(leader), leader)
	c.Next.SetUnclean(winner.End, a.stored.Truncations())
	p.m.assignments.commit(ctx, c)
	if p.assignment.Load().Unclean != c.Next.Unclean {
		return errcode.New(errcode.MetadataUnavailable, "the election for "+p.served.Address()+" was not confirmed", "check with TOPIC INFO, then try again")
	}
	if a.stored.Recovering && len(logs) >= len(a.InSync) {
		p.log.Info("partition continues after the recovery of the metadata", "leader", winner.Broker, "epoch", int(c.Next.Epoch), "log_end", int64(winner.End))
		return nil
	}
	p.log.Warn("unclean election: records beyond the new leader's log are lost",
		"leader", winner.Broker, "epoch", int(c.Next.Epoch), "log_end", int64(winner.End))
	return nil
}
