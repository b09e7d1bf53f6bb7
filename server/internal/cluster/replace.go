package cluster

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// predecessor returns the index of the broker whose place this directory takes, or -1. That is the case after a disk
// was replaced: the directory is empty, has the number or the address of a dead broker, and can get all its partitions
// from other replicas. If it cannot, the directory is refused, because the old one may only be unmounted.
func (n *Node) predecessor(ctx context.Context, s metadata.Store, brokers []catalog.Broker) (int, error) {
	dir := n.opt.Data
	if slices.ContainsFunc(brokers, func(b catalog.Broker) bool { return b.Directory == dir.ID }) {
		return -1, nil
	}
	at := slices.IndexFunc(brokers, func(b catalog.Broker) bool {
		if dir.TakesAnyNumber() {
			return !b.Removed && b.Address != "" && b.Address == n.opt.Addresses.Peers
		}
		return int(b.ID) == dir.BrokerID
	})
	if at < 0 {
		return -1, nil
	}
	if topics, err := n.opt.Local.Topics(); err != nil || len(topics) > 0 {
		return -1, err
	}
	id := brokers[at].ID
	replicas, only, err := countReplicas(ctx, s, id, brokers)
	hasDuties := replicas > 0 || brokers[at].IsLost() || n.opt.Voting != nil // it may have a vote
	switch {
	case err != nil || !hasDuties:
		return -1, err
	case len(only) > 0:
		return -1, fmt.Errorf("%w: broker %d of the cluster is another data directory, which has the only current replica of %s; restore that "+
			"directory, or run trunkline cluster elect --unclean if the partition has other replicas or is tiered, which keeps "+
			"their records; otherwise save the other partitions and delete the topic, as docs/guides/troubleshoot.md shows; to "+
			"join as an additional broker, choose a free --broker-id", ErrRefused, id, listSome(only))
	}
	if err := n.checkDead(ctx, s, id); err != nil {
		return -1, err
	}
	n.log.Warn("this empty data directory replaces that of a dead broker; its partitions will be fetched from other replicas",
		"broker", id, "partitions", replicas)
	return at, nil
}

// listSome lists the first names, and counts the others.
func listSome(names []string) string {
	const namesMax = 10
	if len(names) <= namesMax {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:namesMax], ", "), len(names)-namesMax)
}

// countReplicas returns the number of partitions on a broker that an empty directory can take, and the addresses of
// those whose records no other broker has.
func countReplicas(ctx context.Context, s metadata.Store, id int32, brokers []catalog.Broker) (n int, only []string, _ error) {
	contents, err := catalog.Load(ctx, s)
	if err != nil {
		return 0, nil, err
	}
	parts, err := catalog.AllParts(ctx, s)
	hasRecords := func(one catalog.InSync) bool {
		return one.Broker != id && slices.ContainsFunc(brokers, func(b catalog.Broker) bool { return b.ID == one.Broker && one.Incarnation >= max(b.Since, 1) })
	}
	for _, t := range contents.Topics {
		for i, a := range parts[t.ID] {
			isReplaceable := a.IsReplicated() || t.IsInMemory() || t.Tier.ID != ""
			if isReplaceable && slices.Contains(a.Replicas, id) {
				n++
			}
			if !t.IsInMemory() && i < int(t.Partitions) && slices.Contains(a.InSyncBrokers(), id) && !slices.ContainsFunc(a.ISR, hasRecords) {
				only = append(only, fmt.Sprintf("%s/%d", t.Name, i))
			}
		}
	}
	return n, only, err
}

// checkDead returns nil if the session of a broker has ended. If it may still end, the error makes the start wait and
// try again.
func (n *Node) checkDead(ctx context.Context, s metadata.Store, id int32) error {
	live, _, err := catalog.LiveBrokers(ctx, s)
	if err != nil || !slices.ContainsFunc(live, func(b catalog.LiveBroker) bool { return b.ID == id }) {
		return err
	}
	if err := n.awaitSessions(ctx, s, fmt.Sprintf("this data directory can replace that of broker %d when its session has ended", id)); err != nil {
		return err
	}
	// Joining under another number could not be undone.
	return fmt.Errorf("%w: broker %d of the cluster is another data directory, "+
		"and is still registered; to replace it, start again when its session has ended; "+
		"to join as an additional broker, choose a free --broker-id and another address", ErrRefused, id)
}

// awaitSessions returns a catalog.WaitError with a reason, until the sessions of killed brokers must have ended.
func (n *Node) awaitSessions(ctx context.Context, s metadata.Store, reason string) error {
	if n.waiting.IsZero() {
		n.waiting = time.Now()
	}
	d, err := s.Describe(ctx)
	if err != nil {
		return err
	}
	// The backend may grant longer sessions than are configured.
	if time.Since(n.waiting) < max(n.opt.Timing.Session, d.SessionTimeout)+sessionSlack {
		return catalog.WaitError(reason)
	}
	return nil
}

// sessionSlack is how much later than its timeout a session may end.
const sessionSlack = 3 * time.Second
