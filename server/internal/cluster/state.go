package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/peer"
	"github.com/trunkline-mq/trunkline/server/internal/placement"
)

// ClusterState implements broker.Cluster.
func (n *Node) ClusterState() broker.ClusterState {
	lost := n.copies.Away()
	n.mu.Lock()
	defer n.mu.Unlock()
	v := broker.ClusterState{
		Controller: n.controller, Level: n.level, Away: cmp.Or(lost, n.away),
		Store: n.opt.Store.Name, Lost: lost != nil, Stalled: n.balancer.Stalled(),
	}
	v.Voters = n.voters
	v.SlowDisk = n.opt.Disk.Verdict()
	v.Forming = n.forming
	v.LacksBrokers = n.forming != nil && len(n.roster) < n.expected
	v.CatchingUp = n.catchingUp
	for _, b := range n.roster {
		if b.Removed {
			continue
		}
		m := broker.Member{Absent: n.absent[b.ID], Rack: b.Rack, Draining: b.Draining}
		m.LiveBroker, m.Registered = n.live[b.ID]
		if !m.Registered {
			m.ID = b.ID
			m.Peers = cmp.Or(n.known[b.ID], b.Address)
		}
		if b.IsLost() && !m.Registered {
			m.Down = errLostDirectory
		} else if l := n.mesh.Link(m.ID); l != nil {
			m.Down = l.Down()
		} else if m.ID != n.Self().Broker {
			m.Down = errors.New("it is not running")
		}
		v.Members = append(v.Members, m)
	}
	v.Unreachable = n.unreachableLocked(v)
	return v
}

// Traffic implements broker.Cluster.
func (n *Node) Traffic() map[int32]peer.Traffic {
	all := make(map[int32]peer.Traffic)
	n.mesh.AddTraffic(all)
	n.fetches.AddTraffic(all)
	return all
}

// Brokers implements broker.Cluster.
func (n *Node) Brokers() (all []placement.Broker) {
	for _, m := range n.ClusterState().Members {
		m.Registered = m.Registered || m.ID == n.Self().Broker // it may get a request a moment before
		all = append(all, m.Placement())
	}
	return all
}

func (n *Node) countCallers(by int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.callers += by
	n.uncalled = time.Time{}
}

// unreachableLocked returns an error if other brokers run, and none of them connects to this one. A dead broker seems
// to run until its session ends, so this takes as long, unless they refuse this broker.
func (n *Node) unreachableLocked(v broker.ClusterState) error {
	self := n.Self().Broker
	others := slices.DeleteFunc(slices.Clone(v.Members), func(m broker.Member) bool { return m.ID == self || !m.Registered })
	// If two brokers do not reach each other, only one of them reports it, so that clients keep the other.
	if n.callers > 0 || v.Away != nil || len(others) == 0 || len(others) == 1 && others[0].Down != nil && self < others[0].ID {
		n.uncalled = time.Time{}
		return nil
	}
	if n.uncalled.IsZero() {
		n.uncalled = time.Now()
	}
	if !slices.ContainsFunc(others, func(m broker.Member) bool { return !errors.Is(m.Down, peer.ErrRefused) }) {
		return fmt.Errorf("no other broker accepts broker %d: %w", self, others[0].Down)
	}
	if time.Since(n.uncalled) <= max(n.opt.Timing.Session, n.granted)+controlEvery {
		return nil
	}
	err := fmt.Errorf("no other broker reaches broker %d at its address %s", self, n.opt.Addresses.Peers)
	if time.Since(n.unresolved) < nameDelay {
		return fmt.Errorf("%w: %w", err, broker.ErrUnresolved)
	}
	return err
}

// nameDelay is how long a new name may take to reach all brokers. The name servers of Kubernetes cache for 30 s.
const nameDelay = 40 * time.Second

// watchName checks whether the name of this broker resolves, while no other broker connects to it.
func (n *Node) watchName(ctx context.Context) {
	if _, err := netip.ParseAddrPort(n.opt.Addresses.Peers); err == nil {
		return
	}
	for backoff.AwaitTick(ctx, controlEvery) {
		n.mu.Lock()
		isCalled := n.uncalled.IsZero()
		n.mu.Unlock()
		if isCalled {
			continue
		}
		err := n.greet(ctx, n.Self().Broker, n.opt.Addresses.Peers)
		if _, isUnresolved := errors.AsType[*net.DNSError](err); isUnresolved {
			n.mu.Lock()
			n.unresolved = time.Now()
			n.mu.Unlock()
		}
	}
}

var errLostDirectory = errors.New("a recovery has given up its data directory")
