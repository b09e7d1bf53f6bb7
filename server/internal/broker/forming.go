package broker

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// ErrForming is the cause of a refusal to create a topic before cluster.size brokers have joined.
var ErrForming = errors.New("the new cluster waits for its brokers")

const formingPoll = 50 * time.Millisecond

// checkFormed returns a retriable error while a new cluster waits for its brokers.
func (ps *Peers) checkFormed() error {
	state, _ := ps.State()
	if state.Forming == nil {
		return nil
	}
	return errcode.Wrap(errcode.MetadataUnavailable, state.Forming, "no topic can be created yet: "+state.Forming.Error(), "try again")
}

// AwaitFormed waits while a new cluster waits for its brokers, at most for limit. It reports whether that has ended.
func (ps *Peers) AwaitFormed(ctx context.Context, limit time.Duration) bool {
	end := time.Now().Add(limit)
	for ps.checkFormed() != nil {
		if !time.Now().Before(end) || backoff.Sleep(ctx, formingPoll) != nil {
			return false
		}
	}
	return true
}

// countStaying returns the number of brokers that can get new replicas.
func countStaying(members []Member) int {
	return len(slices.DeleteFunc(slices.Clone(members), func(m Member) bool { return m.Draining }))
}
