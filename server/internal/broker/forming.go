package broker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/backoff"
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

// earlyNamesMax limits the topics that one problem names.
const earlyNamesMax = 20

// examineEarly reports the topics that would get more copies if they were created now. Only the controller does so.
func (hc *HealthCheck) examineEarly(f *findings, state ClusterState) {
	if state.Controller != hc.peers.id() || countStaying(state.Members) < replicasDefault {
		return
	}
	var names []string
	for _, t := range hc.topics.All() {
		if t.Meta.Early && t.Set.Replicas == 1 {
			names = append(names, t.Meta.Name)
		}
	}
	if len(names) == 0 {
		return
	}
	slices.Sort(names)
	list := strings.Join(names[:min(len(names), earlyNamesMax)], ", ")
	if len(names) > earlyNamesMax {
		list += fmt.Sprintf(" (and %d more)", len(names)-earlyNamesMax)
	}
	f.health.Problems = append(f.health.Problems, Problem{
		Kind: problemEarly, Broker: f.broker, Count: len(names),
		What: "these topics have only one replica, because they were created while the cluster had fewer than three brokers: " + list,
		Fix:  fmt.Sprintf("add replicas to each, as in trunkline topic alter %s --replicas %d", errcode.Quote(names[0]), replicasDefault),
	})
}
