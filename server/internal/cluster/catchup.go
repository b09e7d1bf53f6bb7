package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/server/internal/peer"
)

var errUnregistered = errors.New("this broker is not registered yet")

// catchUp ends ClusterState.CatchingUp for the rest of this run. Later lag must not take a broker out of service.
func (n *Node) catchUp(ctx context.Context) {
	n.await(ctx, "this broker has not caught up yet", n.checkCaughtUp, n.setCatchingUp)
	if ctx.Err() == nil {
		n.setCatchingUp(nil)
	}
}

func (n *Node) setCatchingUp(why error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.catchingUp = why
}

// checkCaughtUp returns why this broker could not take over from another one now.
func (n *Node) checkCaughtUp(ctx context.Context) error {
	if !n.replicas.IsRegistered() {
		return errUnregistered
	}
	if err := n.checkConnections(); err != nil {
		return err
	}
	if err := n.checkVote(ctx); err != nil {
		return err
	}
	if behind := n.replicas.OutOfSync(); len(behind) > 0 {
		return fmt.Errorf("this broker is not in sync for %s", listSome(behind))
	}
	return n.broker.CheckRoom(ctx) // a start on a full disk uses the reserve, which lasts only for a few records
}

// checkConnections returns an error if a connection to or from a registered broker is missing.
func (n *Node) checkConnections() error {
	for _, m := range n.ClusterState().Members {
		if !m.Registered || m.ID == n.Self().Broker {
			continue
		}
		for _, mesh := range []*peer.Mesh{n.mesh, n.fetches} {
			if l := mesh.Link(m.ID); l == nil || l.Down() != nil {
				return fmt.Errorf("this broker does not reach broker %d at %s", m.ID, m.Peers)
			}
			if !mesh.IsCalledBy(m.ID) {
				return fmt.Errorf("broker %d does not reach this broker at %s", m.ID, n.opt.Addresses.Peers)
			}
		}
	}
	return nil
}

// waitLogPause is the shortest time before and between the log entries about a wait.
const waitLogPause = 3 * time.Second

// await repeats a check until it passes or ctx ends. It passes each failure to report, and logs new ones.
func (n *Node) await(ctx context.Context, message string, check func(context.Context) error, report func(error)) {
	logged := ""
	loggedAt := time.Now()
	for ctx.Err() == nil {
		err := check(ctx)
		if err == nil {
			return
		}
		report(err)
		if err.Error() != logged && time.Since(loggedAt) > waitLogPause {
			n.log.Info(message, "reason", err)
			logged = err.Error()
			loggedAt = time.Now()
		}
		_ = backoff.Sleep(ctx, retryPause) // the loop checks ctx
	}
}
