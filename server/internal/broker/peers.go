package broker

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/peer"
	"github.com/trunkline-mq/trunkline/server/internal/peer/call"
)

// Peers is this broker's side of its cluster: the state of the other brokers, and the calls from and to them. A broker
// that is alone has one too.
type Peers struct {
	log     *slog.Logger
	cluster Cluster // nil: the broker is alone; it does not change after Start

	calls call.Registry
}

// inCluster reports whether there may be other brokers.
func (ps *Peers) inCluster() bool { return ps.cluster != nil }

// id returns the number of this broker in its cluster, or catalog.NoBroker.
func (ps *Peers) id() int32 {
	if !ps.inCluster() {
		return catalog.NoBroker
	}
	return ps.cluster.Self().Broker
}

// isController reports whether this broker is the controller, or alone.
func (ps *Peers) isController() bool {
	state, joined := ps.State()
	return !joined || state.Controller == ps.id()
}

// IsMetadataAway reports whether this broker has noticed that it cannot reach the metadata store.
func (ps *Peers) IsMetadataAway() bool {
	state, _ := ps.State()
	return state.Away != nil
}

// State returns the cluster, or false if the broker is alone.
func (ps *Peers) State() (ClusterState, bool) {
	if !ps.inCluster() {
		return ClusterState{}, false
	}
	return ps.cluster.ClusterState(), true
}

// Traffic describes the open connections with other brokers, by broker.
func (ps *Peers) Traffic() map[int32]peer.Traffic {
	if !ps.inCluster() {
		return nil
	}
	return ps.cluster.Traffic()
}

// AddressOf returns where clients reach another broker of the cluster, or "" if it does not run.
func (ps *Peers) AddressOf(broker int32) string { return ps.cluster.AddressOf(broker) }

// Calls returns the handlers for the calls of other brokers. Higher layers add theirs.
func (ps *Peers) Calls() *call.Registry { return &ps.calls }

// Sender returns the way to the other brokers, for call.Call.Ask. There must be a cluster.
func (ps *Peers) Sender() call.Sender { return ps.cluster }

// isSole reports whether this broker has the only replica of a partition.
func (ps *Peers) isSole(meta *catalog.Topic, id int) bool {
	return meta.Parts == nil || id < len(meta.Parts) && !meta.Parts[id].IsReplicated() && meta.Parts[id].Leader == ps.id()
}

// reachable returns the incarnations of the other brokers that can be reached. The list of those that run is too old
// for some seconds after a crash.
func (ps *Peers) reachable() map[int32]int64 {
	others := make(map[int32]int64)
	self := ps.cluster.Self().Broker
	for _, m := range ps.cluster.ClusterState().Members {
		if m.Registered && m.Down == nil && m.ID != self {
			others[m.ID] = m.Incarnation
		}
	}
	return others
}

// Reaches reports whether a broker is this one, or runs and is connected to it.
func (ps *Peers) Reaches(broker int32) bool {
	_, ok := ps.reachable()[broker]
	return ok || broker == ps.id()
}

// ReachesAll reports whether this broker is connected to all registered brokers of its cluster.
func (ps *Peers) ReachesAll() bool {
	return !slices.ContainsFunc(ps.cluster.ClusterState().Members, func(m Member) bool { return m.Registered && m.Down != nil && m.ID != ps.id() })
}

// creator returns this broker as the creator of a topic or of new partitions. Without a cluster it returns nil.
func (ps *Peers) creator() *catalog.BrokerIncarnation {
	if !ps.inCluster() {
		return nil
	}
	self := ps.cluster.Self()
	return &self
}

// mayFinish reports whether this broker completes an interrupted creation or growth of a topic. Without a cluster it
// always does.
func (ps *Peers) mayFinish(meta *catalog.Topic) bool {
	if meta.Creator == nil || !ps.inCluster() {
		return true
	}
	if meta.Creator.Broker == ps.cluster.Self().Broker {
		return true
	}
	others, listed := ps.cluster.Running()
	return listed && !slices.Contains(others, meta.Creator.Broker)
}

// RetentionPaused reports whether limits of age and size delete nothing, because their settings may be old ones.
func (ps *Peers) RetentionPaused() bool {
	return ps.inCluster() && ps.cluster.Copies().IsUnconfirmed()
}

// awaitApplied returns when the other brokers have applied a change of a topic, so that the next request can go to any of
// them, and when all copies of the metadata have it. A broker that does not answer follows later.
func (ps *Peers) awaitApplied(ctx context.Context, topic string) {
	if !ps.inCluster() {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), metadataTimeout)
	defer cancel()
	short, cancelShort := context.WithTimeout(ctx, applyTime)
	defer cancelShort()
	var waits sync.WaitGroup
	for id := range ps.reachable() {
		waits.Go(func() {
			if _, err := callApply.Ask(short, ps.cluster, id, topicArgs{topic}); err != nil {
				ps.log.Debug("a broker has not applied a change yet", "topic", topic, "broker", id, "err", err)
			}
		})
	}
	_ = ps.cluster.Copies().Save(ctx) // it is retried
	waits.Wait()
}

// serverFlag returns the arguments with which the command line client asks this broker, or "".
func (ps *Peers) serverFlag() string {
	if !ps.inCluster() || ps.AddressOf(ps.id()) == "" {
		return ""
	}
	return " -s " + errcode.Quote(ps.AddressOf(ps.id()))
}

// applyTime limits the wait for other brokers after a change. They apply it anyway when they see it in the metadata.
const applyTime = 2 * time.Second

// askTime limits the wait for the answers of all other brokers.
const askTime = time.Second

// askOthers returns the results of a call, by the other brokers that answer in time.
func askOthers[A, R any](ctx context.Context, ps *Peers, c call.Call[A, R], args A) map[int32]R {
	ctx, cancel := context.WithTimeout(ctx, askTime)
	defer cancel()
	state, _ := ps.State()
	all := make(map[int32]R)
	var mu sync.Mutex
	var asks sync.WaitGroup
	for _, m := range state.Members {
		if m.ID == ps.id() || m.Down != nil {
			continue
		}
		asks.Go(func() {
			result, err := c.Ask(ctx, ps.cluster, m.ID, args)
			if err == nil {
				mu.Lock()
				defer mu.Unlock()
				all[m.ID] = result
			}
		})
	}
	asks.Wait()
	return all
}

// AskBroker makes a call at another broker of the cluster.
func AskBroker[A, R any](ctx context.Context, ps *Peers, c call.Call[A, R], id int32, args A) (R, error) {
	ctx, cancel := context.WithTimeout(ctx, askTime)
	defer cancel()
	return c.Ask(ctx, ps.cluster, id, args)
}

// AskPatiently works like AskBroker for a call that waits for another system. ctx must have a deadline.
func AskPatiently[A, R any](ctx context.Context, ps *Peers, c call.Call[A, R], id int32, args A) (R, error) {
	return c.Ask(ctx, ps.cluster, id, args)
}

// Survey makes a call at all other brokers. It returns their answers, and the brokers that are down, have an earlier
// version, or take too long.
func Survey[A, R any](ctx context.Context, ps *Peers, c call.Call[A, R], args A) (all []R, unanswered []int32) {
	state, _ := ps.State()
	answers := askOthers(ctx, ps, c, args)
	for _, m := range state.Members {
		if one, ok := answers[m.ID]; ok {
			all = append(all, one)
		} else if m.ID != ps.id() {
			unanswered = append(unanswered, m.ID)
		}
	}
	return all, unanswered
}
