package broker

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/partitioning"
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
	request   pluginpool.PlanRequest
	process   *pluginpool.Process // the process that has returned it
	reference catalog.Reference
	movesKeys bool // reference replaces that of the topic, whose sample of keys then ends
}

// Repartitioning is the part of an Alteration that decides where keys go.
type Repartitioning struct {
	Partitioner string // empty: no change
	// PartitionerSettings returns the next settings of the partitioner. It gets none if the topic changes to another one.
	// nil: no change.
	PartitionerSettings func(now partitioning.Settings) (partitioning.Settings, *errcode.Error)
	// StrandsKeys also lets the keys of a compacted topic move, although their earlier records then stay for ever.
	StrandsKeys bool
	// AcceptReorder allows keys to move to other partitions, where their new records are not ordered with earlier ones.
	AcceptReorder bool

	config *string // the digest of a configuration from the brokers' files, which replaces the topic's; nil: no change
}

// replaceWith returns a Repartitioning.PartitionerSettings with a fixed result.
func replaceWith(next partitioning.Settings) func(partitioning.Settings) (partitioning.Settings, *errcode.Error) {
	return func(partitioning.Settings) (partitioning.Settings, *errcode.Error) { return next, nil }
}

func (r *Repartitioning) keepsPartitioner(t *Topic) bool {
	return r.Partitioner == "" || r.Partitioner == t.Meta.Plan.By()
}

// nextPartitionerSettings returns the settings of the topic's partitioner after the change.
func (r *Repartitioning) nextPartitionerSettings(t *Topic) (next partitioning.Settings, _ *errcode.Error) {
	if r.keepsPartitioner(t) {
		next = t.Set.Partitioner
	}
	if r.PartitionerSettings == nil {
		return next, nil
	}
	return r.PartitionerSettings(next)
}

// nextConfig selects the partitioner and its configuration after the change.
func (r *Repartitioning) nextConfig(t *Topic) pluginpool.ConfigID {
	switch {
	case r.config != nil:
		return pluginpool.ConfigID{Partitioner: t.Meta.Plan.By(), Digest: *r.config}
	case r.keepsPartitioner(t):
		return pluginpool.ConfigID{Partitioner: t.Meta.Plan.By(), Digest: pluginpool.ConfigOf(t.Meta.Reference.Digests)}
	}
	return pluginpool.ConfigID{Partitioner: r.Partitioner, Digest: pluginpool.AnyConfig}
}

// partitioners gets the plans of new and altered topics, and refuses those that would move keys unasked.
type partitioners struct {
	peers *Peers
	pool  pluginSource
}

// firstPlan returns the plan of a new topic.
func (pt *partitioners) firstPlan(ctx context.Context, name string, n *NewTopic, partitions int32) (nextPlan, error) {
	next, err := pt.plan(ctx, pluginpool.PlanRequest{
		Topic: name, Partitions: partitions, Partitioner: n.Partitioner, Digest: pluginpool.AnyConfig, Settings: n.Set.Partitioner,
	})
	if err != nil {
		return next, err
	}
	return next, pt.requireEverywhere(ctx, &next, false)
}

// plan requests a plan from this broker's partitioner.
func (pt *partitioners) plan(ctx context.Context, r pluginpool.PlanRequest) (next nextPlan, err error) {
	next.request = r
	next.Plan, next.process, err = pt.pool.Plan(ctx, r)
	if err == nil && next.Kind == partition.KindCalled {
		next.reference.Digests = next.process.Digests
	}
	return next, err
}

// replan returns the topic's plan after the alteration a, which may be the present one. set has the next settings.
func (pt *partitioners) replan(ctx context.Context, t *Topic, a Alteration, set *setting.Topic) (nextPlan, error) {
	now := nextPlan{Plan: t.Meta.Plan}
	count := cmp.Or(a.Partitions, t.Meta.Partitions)
	reconfigures := set.Partitioner.ID() != t.Set.Partitioner.ID() || a.config != nil
	mayAdopt := a.AcceptReorder && t.remote != nil // the answers of this broker's process may become those that count
	switch {
	case count < t.Meta.Partitions:
		return now, errcode.New(errcode.BadSetting,
			fmt.Sprintf("topic %s has %d partitions, and their number only grows", t.Meta.Name, t.Meta.Partitions), "choose a larger one")
	case a.Partitioner == "" && count == t.Meta.Partitions && !mayAdopt && !reconfigures:
		return now, nil
	}
	next, err := pt.plan(ctx, pluginpool.PlanRequest{Topic: t.Meta.Name, Partitions: count, ConfigID: a.nextConfig(t), Settings: set.Partitioner})
	if err == nil && (a.config == nil || !a.DryRun) { // the other brokers do not start a configuration that is refused
		err = pt.requireEverywhere(ctx, &next, a.config != nil)
	}
	if err != nil {
		return now, err
	}
	next.Version = now.Version
	next.Reorders = now.Reorders
	if reconfigures || next.Plan == now.Plan && mayAdopt && !t.remote.Agrees(ctx, next.process) {
		next.Reorders++
	}
	next.movesKeys = next.Plan != now.Plan
	if !next.movesKeys && (next.Kind != partition.KindCalled || a.Partitioner == "") {
		return now, nil // the plan stays
	}
	next.Version++
	if next.Kind == partition.KindCalled {
		next.reference.Since = next.Version
	}
	mayStrand := a.StrandsKeys || a.needsMirror || isInternal(t.Meta.Name) // a mirror follows its source, and groups do not move
	if set.IsCompacted() && !mayStrand {
		if err := checkNoKeyIsStranded(ctx, t, next, reconfigures); err != nil {
			return now, err
		}
	}
	if a.AcceptReorder || !needsConsent(ctx, t, next, reconfigures) {
		return next, nil
	}
	what, percent := pt.describeMoves(ctx, t, next, reconfigures)
	return now, errcode.Wrap(errcode.BadSetting, consentError{percent}, what, "add the setting accept_reorder=true to accept that")
}

// consentError is the cause of a refusal that Repartitioning.AcceptReorder would prevent.
type consentError struct {
	percent int // the share of the known keys that would move
}

func (consentError) Error() string { return "keys may move" }

// needsConsent reports whether a plan may move keys. No sample can rule that out for other settings or another configuration.
func needsConsent(ctx context.Context, t *Topic, next nextPlan, reconfigures bool) bool {
	if !reconfigures {
		return t.Meta.Plan.Keyed() && !t.Meta.Plan.Places(next.Plan)
	}
	has, fault := t.hasRecords(ctx)
	return has || fault != nil
}

// hasRecords reports whether a log has records, which need not be committed yet.
func (t *Topic) hasRecords(ctx context.Context) (bool, *errcode.Error) {
	for id := range partition.ID(t.Meta.Partitions) {
		p, fault := t.present(ctx, id)
		if fault != nil {
			return false, fault
		}
		if stats := p.Log().Stats(); stats.LogStart < max(stats.Confirmed, p.HighWatermark()) {
			return true, nil
		}
	}
	return false, nil
}

// checkNoKeyIsStranded refuses to move the keys of a compacted topic with records. Each partition is compacted alone, so
// neither a new value nor a tombstone would remove a key's record from its old partition.
func checkNoKeyIsStranded(ctx context.Context, t *Topic, next nextPlan, reconfigures bool) error {
	hasOtherAnswers := next.Kind == partition.KindCalled && next.movesKeys && next.Partitions > 1
	if t.Meta.Plan.Places(next.Plan) && !hasOtherAnswers && !reconfigures {
		return nil
	}
	switch has, fault := t.hasRecords(ctx); {
	case fault != nil:
		return fault
	case has:
		return errcode.New(errcode.BadSetting,
			fmt.Sprintf("topic %s is compacted and has records, so keys that move to other partitions would keep their old values", t.Meta.Name),
			"create another topic with the new partitions or partitioner, and publish the records to it")
	}
	return nil
}

// describeMoves says how many recent or sampled keys a plan would move.
func (pt *partitioners) describeMoves(ctx context.Context, t *Topic, next nextPlan, reconfigures bool) (what string, percent int) {
	var sampled [][]byte
	if reconfigures && t.remote != nil { // unlike the recent keys, they outlast a restart
		sampled = slices.DeleteFunc(t.remote.SampledKeys(), inventedKey.Match)
	}
	keys := t.gatherRecentKeys(ctx, pt.peers, sampled...)
	moved, err := moved(ctx, t, next, keys)
	switch {
	case err != nil:
		return fmt.Sprintf("keys of %s would move to other partitions, how many is not known: %v", t.Meta.Name, err.What), 0
	case keys.Len() == 0:
		return fmt.Sprintf("keys of %s would move to other partitions; how many is not known, because none was seen since the server started", t.Meta.Name), 0
	}
	percent = (200*moved + keys.Len()) / (2 * keys.Len())
	form := "%d of %d recent keys of %s (%d%%) would move to other partitions, out of order with their earlier records"
	if reconfigures {
		form = "%d of %d sampled keys of %s (%d%%) would move to other partitions, and keys outside the sample may move too"
	}
	return fmt.Sprintf(form, moved, keys.Len(), t.Meta.Name, percent), percent
}

// gatherRecentKeys returns the recent keys of a topic at all brokers that answer, and some others, each once.
func (t *Topic) gatherRecentKeys(ctx context.Context, ps *Peers, others ...[]byte) *partition.Keys {
	all := append(t.state.recent.all(), others...)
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
		return next.assign(ctx, until, keys, to)
	})
	return keyplacement.CountMoved(from, to), fault
}

// assign asks the process of a called plan for the partitions of keys.
func (next *nextPlan) assign(ctx context.Context, until time.Time, keys *partition.Keys, to []partition.ID) *errcode.Error {
	r := partitioner.AssignRequest{Topic: next.request.Topic, Partitions: next.Partitions, Keys: keys}
	if err := next.process.Assign(ctx, until, next.request.Settings, r, to); err != nil {
		return errcode.From(err, errcode.PartitionerUnavailable)
	}
	return nil
}
