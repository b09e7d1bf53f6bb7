package cluster

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// registerTime is how long a broker may take from joining to registering. After that it counts as down.
const registerTime = 5 * time.Second

// expect begins the wait for the stored number of brokers, unless that is 0. A lower cluster.size corrects the number.
func (n *Node) expect(stored int) {
	n.mu.Lock() // ClusterState reads both fields, also while Admit is repeated
	defer n.mu.Unlock()
	n.expected = min(stored, cmp.Or(n.opt.Size, stored))
	n.forming = nil
	if n.expected > 0 {
		n.forming = fmt.Errorf("%w: cluster.size is %d", broker.ErrForming, n.expected)
	}
}

func (n *Node) setForming(why error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.forming = why
}

// form ends the wait of a new cluster. It also waits a while for the connections, because the first topics would
// otherwise have all their leaders here, and too few replicas in sync.
func (n *Node) form(ctx context.Context) {
	if n.expected == 0 {
		return
	}
	const message = "no topic can be created yet"
	n.await(ctx, message, n.countJoined, n.setForming)
	short, cancel := context.WithTimeout(ctx, nameDelay)
	defer cancel()
	n.await(short, message, n.checkJoined, n.setForming)
	if ctx.Err() != nil {
		return
	}
	n.setForming(nil)
	n.log.Info("the cluster has formed; topics can be created")
	for n.markFormed(ctx) != nil { // a store that is away is reported elsewhere
		if !backoff.AwaitTick(ctx, controlEvery) {
			return
		}
	}
}

// countJoined returns an error until enough brokers have joined, or another broker has ended the wait.
func (n *Node) countJoined(ctx context.Context) error {
	n.mu.Lock()
	joined := len(n.roster)
	n.mu.Unlock()
	if joined >= n.expected || n.isMarkedFormed(ctx) {
		return nil
	}
	return fmt.Errorf("%w: %d of %d have joined (cluster.size)", broker.ErrForming, joined, n.expected)
}

// checkJoined returns an error while a broker that has joined is neither connected nor down.
func (n *Node) checkJoined(ctx context.Context) error {
	_, _ = n.updateVoters(ctx) // otherwise the last result counts
	for _, v := range n.ClusterState().Voters {
		if v.Joining {
			return fmt.Errorf("%w: broker %d is becoming a voter", broker.ErrForming, v.Broker)
		}
	}
	for _, m := range n.ClusterState().Members {
		if !m.Registered && (m.Absent.IsZero() || time.Since(m.Absent) < registerTime) {
			return fmt.Errorf("%w: broker %d is starting", broker.ErrForming, m.ID)
		}
	}
	if err := n.checkConnections(); err != nil {
		return fmt.Errorf("%w: %w", broker.ErrForming, err)
	}
	return nil
}

func (n *Node) isMarkedFormed(ctx context.Context) bool {
	s, err := n.store(ctx)
	if err != nil {
		return false
	}
	c, err := catalog.ReadCluster(ctx, s)
	return err == nil && c.ID != "" && c.Expected == 0
}

func (n *Node) markFormed(ctx context.Context) error {
	s, err := n.store(ctx)
	if err != nil {
		return err
	}
	return catalog.MarkFormed(ctx, s)
}
