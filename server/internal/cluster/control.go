package cluster

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

const (
	// controlEvery is how often a broker tries to become the controller while there is none, and how often the
	// controller repeats work that has failed.
	controlEvery = time.Second
	// recheckEvery is how often the controller is read while the list of running brokers stays the same. Its entry ends
	// with the same session as the one in that list.
	recheckEvery = 10 * time.Second
)

// control makes this broker the controller whenever there is none. The controller elects leaders.
func (n *Node) control(ctx context.Context) {
	for {
		select {
		case <-n.replicas.ReviewDue():
		case <-backoff.NextTick(controlEvery):
		case <-ctx.Done():
			return
		}
		if err := n.controlOnce(ctx); err != nil {
			n.log.Debug("leaders were not reviewed", "err", err)
		}
	}
}

func (n *Node) controlOnce(ctx context.Context) error {
	s, err := n.store(ctx)
	if err != nil {
		return err
	}
	n.mu.Lock()
	stale := n.controller == catalog.NoBroker || time.Since(n.checked) > recheckEvery
	if stale {
		n.checked = time.Now()
	}
	n.mu.Unlock()
	if stale {
		err = n.findController(ctx, s)
	}
	n.mu.Lock()
	if err != nil {
		n.checked = time.Time{}
	}
	controls := n.controller == n.Self().Broker
	n.mu.Unlock()
	if err != nil || !controls {
		return err
	}
	return n.replicas.Review(ctx, s)
}

// findController reads the controller. If there is none, this broker tries to become it.
func (n *Node) findController(ctx context.Context, s metadata.Store) error {
	is, err := n.becomeController(ctx, s)
	if err != nil {
		return err
	}
	now := catalog.Controller(n.Self())
	if !is {
		if now, err = catalog.ReadController(ctx, s); err != nil {
			return err
		}
	}
	n.mu.Lock()
	isElected := is && n.controller != now.Broker
	n.controller = now.Broker
	if !is && now.Broker == n.Self().Broker { // the entry is that of an earlier session
		n.checked = time.Time{}
	}
	n.mu.Unlock()
	if isElected {
		n.log.Info("this broker is the controller")
		n.broker.NoteControl()
	}
	return nil
}

// maintain follows the level of the cluster, and does the controller's work that must not delay elections.
func (n *Node) maintain(ctx context.Context) {
	early := n.broker.EarlyTopics()
	for backoff.AwaitTick(ctx, controlEvery) {
		state := n.ClusterState()
		controls := state.Controller == n.Self().Broker
		var err error
		if state.Level < broker.Level {
			err = n.followLevel(ctx, controls)
		}
		if controls {
			err = cmp.Or(n.broker.Groups().Replicate(ctx, state), n.broker.Groups().Spread(ctx), early.Replicate(ctx, state))
		}
		if err != nil {
			n.log.Debug("the cluster is not adapted to its brokers yet", "err", err)
		}
	}
}

func (n *Node) followLevel(ctx context.Context, raise bool) error {
	s, err := n.store(ctx)
	if err == nil && raise {
		err = n.raiseLevel(ctx, s)
	}
	if err != nil {
		return err
	}
	c, err := catalog.ReadCluster(ctx, s)
	if err == nil {
		n.setLevel(c.Level)
	}
	return err
}

func (n *Node) setLevel(level int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.level = level
}

func (n *Node) setSession(id metadata.SessionID) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.session = id
	n.checked = time.Time{}
}

func (n *Node) becomeController(ctx context.Context, s metadata.Store) (bool, error) {
	n.mu.Lock()
	session := n.session
	n.mu.Unlock()
	if session == metadata.NoSession {
		return false, nil
	}
	return catalog.BecomeController(ctx, s, catalog.Controller(n.Self()), session)
}

// raiseLevel raises the level of the cluster when all brokers support a higher one. A broker that does not run counts
// with the level that the cluster has, because it may return with the version that it had.
func (n *Node) raiseLevel(ctx context.Context, s metadata.Store) error {
	c, err := catalog.ReadCluster(ctx, s)
	if err != nil || c.Level >= broker.Level {
		return err
	}
	brokers, err := catalog.Members(ctx, s)
	if err != nil {
		return err
	}
	live, _, err := catalog.LiveBrokers(ctx, s)
	if err != nil || len(live) < len(brokers) {
		return err
	}
	if slices.ContainsFunc(live, func(b catalog.LiveBroker) bool { return b.Level < broker.Level }) {
		return nil
	}
	n.log.Info("all brokers are upgraded; raising the cluster level", "from", c.Level, "to", broker.Level)
	return catalog.RaiseLevel(ctx, s, c.Level, broker.Level)
}
