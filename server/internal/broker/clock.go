package broker

import (
	"context"

	"github.com/trunkline-mq/trunkline/server/internal/log/ageclock"
	"github.com/trunkline-mq/trunkline/server/internal/peer/call"
)

// clockTask runs a clock. It asks the other brokers only when ready is closed, because a broker that has failed to join
// its cluster seems to be alone.
func clockTask(clock *ageclock.Clock, peers *Peers, ready <-chan struct{}) func(context.Context) error {
	survey := func(ctx context.Context) ([]ageclock.Reading, bool) {
		select {
		case <-ready:
		case <-ctx.Done():
			return nil, false
		}
		state, inCluster := peers.State()
		hasMembers := !inCluster || len(state.Members) > 0
		all, unanswered := Survey(ctx, peers, callClock, call.NoArgs{})
		return all, hasMembers && len(unanswered) == 0
	}
	return func(ctx context.Context) error { return clock.Run(ctx, survey) }
}
