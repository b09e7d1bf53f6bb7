package broker

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/plugins/partitioner"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker/keyplacement"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// nextPlan is the plan of a new or altered topic.
type nextPlan struct {
	partition.Plan
	process   *pluginpool.Process // that has returned it
	reference catalog.Reference
	movesKeys bool // reference replaces that of the topic, whose sample of keys then ends
}

// partitioners gets the plans of new and altered topics, and refuses those that would move keys unasked.
type partitioners struct {
	peers *Peers
	pool  pluginSource
}

// plan requests a plan from a partitioner. If that is called, every running broker must have it.
func (pt *partitioners) plan(ctx context.Context, topic, by string, partitions int32) (next nextPlan, err error) {
	next.Plan, next.process, err = pt.pool.Plan(ctx, topic, by, partitions)
	if err != nil || next.Kind != partition.KindCalled {
		return next, err
	}
	next.reference.Digests = next.process.Digests
	return next, pt.requireEverywhere(ctx, by)
}

// replan returns the topic's plan after the alteration a, which may be the present one. set has the next settings.
func (pt *partitioners) replan(ctx context.Context, t *Topic, a Alteration, set *setting.Topic) (nextPlan, error) {
	now := nextPlan{Plan: t.Meta.Plan}
	by := cmp.Or(a.Partitioner, now.By())
	count := cmp.Or(a.Partitions, t.Meta.Partitions)
	mayAdopt := a.AcceptReorder && t.remote != nil // the answers of this broker's process may become those that count
	switch {
	case count < t.Meta.Partitions:
		return now, errcode.New(errcode.BadSetting,
			fmt.Sprintf("topic %s has %d partitions, and their number only grows", t.Meta.Name, t.Meta.Partitions), "choose a larger one")
	case a.Partitioner == "" && count == t.Meta.Partitions && !mayAdopt:
		return now, nil
	}
	next, err := pt.plan(ctx, t.Meta.Name, by, count)
	if err != nil {
		return now, err
	}
	next.Version = now.Version
	next.movesKeys = next.Plan != now.Plan || mayAdopt && !t.remote.Agrees(ctx, next.process)
	if !next.movesKeys && (next.Kind != partition.KindCalled || a.Partitioner == "") {
		return now, nil // the plan stays
	}
	next.Version++
	if next.Kind == partition.KindCalled {
		next.reference.Since = next.Version
	}
	mayStrand := a.StrandsKeys || a.needsMirror || isInternal(t.Meta.Name) // a mirror follows its source, and groups do not move
	if set.IsCompacted() && !mayStrand {
		if err := checkNoKeyIsStranded(ctx, t, next); err != nil {
			return now, err
		}
	}
	return next, pt.mayMove(ctx, t, next, a.AcceptReorder)
}

// checkNoKeyIsStranded refuses to move the keys of a compacted topic with records. Each partition is compacted alone, so
// neither a new value nor a tombstone would remove a key's record from its old partition.
func checkNoKeyIsStranded(ctx context.Context, t *Topic, next nextPlan) error {
	hasOtherAnswers := next.Kind == partition.KindCalled && next.movesKeys && next.Partitions > 1
	if t.Meta.Plan.Places(next.Plan) && !hasOtherAnswers {
		return nil
	}
	for id := range partition.ID(t.Meta.Partitions) {
		p, fault := t.present(ctx, id)
		if fault != nil {
			return fault
		}
		if p.Log().Stats().LogStart < p.HighWatermark() {
			return errcode.New(errcode.BadSetting,
				fmt.Sprintf("topic %s is compacted and has records, so keys that move to other partitions would keep their old values", t.Meta.Name),
				"create another topic with the new partitions or partitioner, and publish the records to it")
		}
	}
	return nil
}

// mayMove returns an error with the number of recent keys that a plan would move, unless that is accepted.
func (pt *partitioners) mayMove(ctx context.Context, t *Topic, next nextPlan, accepted bool) error {
	if accepted || !t.Meta.Plan.Keyed() || t.Meta.Plan.Places(next.Plan) {
		return nil
	}
	keys := t.gatherRecentKeys(ctx, pt.peers)
	moved, err := moved(ctx, t, next, keys)
	what := ""
	switch {
	case err != nil:
		what = fmt.Sprintf("keys of %s would move to other partitions, how many is not known: %v", t.Meta.Name, err.What)
	case keys.Len() == 0:
		what = fmt.Sprintf("keys of %s would move to other partitions; how many is not known, because none was seen since the server started", t.Meta.Name)
	default:
		what = fmt.Sprintf("%d of %d recent keys of %s (%d%%) would move to other partitions, out of order with their earlier records",
			moved, keys.Len(), t.Meta.Name, (200*moved+keys.Len())/(2*keys.Len()))
	}
	return errcode.New(errcode.BadSetting, what, "add the setting accept_reorder=true to accept that")
}

// gatherRecentKeys returns the recent keys of a topic at all brokers that answer, each once.
func (t *Topic) gatherRecentKeys(ctx context.Context, ps *Peers) *partition.Keys {
	all := t.state.recent.all()
	for _, more := range askOthers(ctx, ps, callRecent, topicArgs{t.Meta.Name}) {
		all = append(all, more...)
	}
	slices.SortFunc(all, bytes.Compare)
	keys := &partition.Keys{}
	for _, key := range slices.CompactFunc(all, bytes.Equal) {
		keys.Append(key)
	}
	return keys
}

// moved counts the keys that would get another partition with the plan next.
func moved(ctx context.Context, t *Topic, next nextPlan, keys *partition.Keys) (int, *errcode.Error) {
	from := make([]partition.ID, keys.Len())
	to := make([]partition.ID, keys.Len())
	until := time.Now().Add(metadataTimeout)
	if err := t.partitionsOf(ctx, until, keys, from); err != nil {
		return 0, err
	}
	stated, err := partition.NewEvaluator(next.Plan)
	if err == nil && next.Kind != partition.KindCalled {
		_ = (&Topic{Plan: stated}).partitionsOf(ctx, until, keys, to) // only a call can fail
		return keyplacement.CountMoved(from, to), nil
	}
	fault := inCalls(keys, to, func(keys *partition.Keys, to []partition.ID) *errcode.Error {
		if err := next.process.Assign(ctx, until, partitioner.AssignRequest{Topic: t.Meta.Name, Partitions: next.Partitions, Keys: keys}, to); err != nil {
			return errcode.From(err, errcode.PartitionerUnavailable)
		}
		return nil
	})
	return keyplacement.CountMoved(from, to), fault
}

// requireEverywhere starts a partitioner on all running brokers, and returns an error if some lack it. Brokers that
// do not answer count by what they have announced.
func (pt *partitioners) requireEverywhere(ctx context.Context, name string) error {
	if pluginpool.IsShipped(pluginpool.KindPartitioner, name) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, startWait+askTime)
	defer cancel()
	state, _ := pt.peers.State()
	plugin := request.Plugin{Kind: pluginpool.KindPartitioner, Name: name}
	lacking := make(map[int32]string)
	var mu sync.Mutex
	var asks sync.WaitGroup
	for _, m := range state.Members {
		if m.ID == pt.peers.id() || m.Down != nil {
			continue
		}
		asks.Go(func() {
			_, err := callStart.Ask(ctx, pt.peers.cluster, m.ID, pluginArgs{plugin})
			fault, answered := errors.AsType[*errcode.Error](err)
			mu.Lock()
			defer mu.Unlock()
			if answered && fault.Code == errcode.UnknownPlugin {
				lacking[m.ID] = fault.What
			} else if ctx.Err() != nil && !slices.Contains(m.Plugins, plugin.String()) {
				lacking[m.ID] = "it is not announced"
			}
		})
	}
	asks.Wait()
	if len(lacking) == 0 {
		return nil
	}
	var names []string
	ids := slices.Sorted(maps.Keys(lacking))
	for _, id := range ids {
		names = append(names, fmt.Sprint("broker ", id))
	}
	return errcode.New(errcode.BadSetting, fmt.Sprintf("%s is missing on %s: %s", plugin, strings.Join(names, " and "), lacking[ids[0]]),
		fmt.Sprintf("nothing was changed; install and configure it on every broker, then run trunkline plugin reload %s --all", errcode.Quote(plugin.String())))
}
