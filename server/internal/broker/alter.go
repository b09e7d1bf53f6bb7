package broker

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// Alteration describes a change of a topic.
type Alteration struct {
	// Settings changes the settings in place, except for those of the partitioner, or returns why it cannot. nil: no change.
	Settings func(s *setting.Topic) *errcode.Error
	Repartitioning
	Partitions   int32           // 0: no change
	Chosen       ChosenReplicas  // the replicas of the new partitions
	AcceptDelete bool            // tier=off may delete the uploaded records
	Stream       json.RawMessage // replaces that of catalog.Topic; nil: no change
	DryRun       bool            // the change is only checked
	Given        []string        // the keys of the settings that the client has named
	User         string          // the reference of the user that makes the change; empty: none

	flows        func(*catalog.Topic) ([]bridging.Flow, error) // see StoreFlow and StoreSources; nil: no change
	transactions bool                                          // see UseTransactions; nothing else changes

	tier          catalog.Tier         // replaces one with the same id; zero: no change
	state         func(*catalog.Topic) // changes state that is no setting, such as that of a release; nil: no change
	needsClosed   bool                 // the change ends a release, unless another request has done so
	needsMirror   bool                 // the change is that of a mirror or its promotion
	needsAttached bool                 // the change is for an attached topic, and may add partitions to it
	needsFence    bool                 // the change makes the topic of a former primary a copy
	isIndependent bool                 // the change concerns no other topic, so others may run beside it
}

// AlterTopic changes a topic. On return the change is durable and applies to all later publishes; pending publishes do
// not fail. A new plan is valid as soon as the metadata has it.
func (b *Broker) AlterTopic(ctx context.Context, name string, a Alteration) error {
	return b.alter(ctx, b.topics.Lookup, name, a)
}

// AlterTopicWithID works like AlterTopic, but takes a topic with another id for missing. An empty id accepts any topic.
func (b *Broker) AlterTopicWithID(ctx context.Context, name, id string, a Alteration) error {
	lookup := func(name []byte) *Topic {
		if t := b.topics.Lookup(name); t != nil && (id == "" || t.Meta.ID == id) {
			return t
		}
		return nil
	}
	return b.alter(ctx, lookup, name, a)
}

func (b *Broker) alter(ctx context.Context, lookup func([]byte) *Topic, name string, a Alteration) error {
	var event Event
	change := func(ctx context.Context) error {
		for try := 1; ; try++ {
			t := lookup([]byte(name))
			err := b.alterLocked(ctx, t, name, a)
			if err == nil && a.mayChangeConfig() {
				event = alterationEvent(t, t.Current())
			}
			if !errors.Is(err, errOvertaken) || try == advanceTries {
				return err
			}
		}
	}
	err := b.tiering.RetrySlow(ctx, func() error {
		if a.isIndependent {
			return b.changes.runBeside(ctx, name, 1, change)
		}
		return b.changes.run(ctx, change)
	})
	if err == nil {
		b.peers.awaitApplied(ctx, name)
		b.report(event)
	}
	if err == nil && a.mayChangeSettings() { // publishers wait for other changes
		b.tiering.DescribeNow(ctx, name)
	}
	return err
}

func (b *Broker) alterLocked(ctx context.Context, t *Topic, name string, a Alteration) error {
	if t == nil {
		return errcode.New(errcode.UnknownTopic, fmt.Sprintf("topic %s does not exist", name), "TOPIC LIST lists the topics")
	}
	store, err := b.Metadata(ctx)
	if err != nil {
		return err
	}
	meta, err := b.metadata.reread(ctx, store, t)
	if err != nil {
		return err
	}
	// First finish an earlier change that was interrupted.
	if t, err = b.catchUpLocked(ctx, store, t, meta); err != nil {
		return err
	}
	if a.transactions && t.UsesTransactions() {
		return nil
	}
	set, err := b.nextSettings(ctx, store, t, a)
	if err != nil {
		return err
	}
	stream := a.nextStream(t)
	if err := cmp.Or(a.checkMirror(t, &set), b.tiering.CheckChange(t.served(), &set, a.tierChange())); err != nil {
		return err
	}
	if err := a.admit(name, &set, stream, b.levels.Check); err != nil {
		return err
	}
	set.Stream = setting.ParseStream(stream)
	if err := a.checkTransactions(t); err != nil {
		return err
	}
	if err := cmp.Or(set.CheckStreamChange(&t.Set, a.Partitions > t.Meta.Partitions && !a.needsMirror),
		set.Stream.CheckPartitions(max(a.Partitions, t.Meta.Partitions))); err != nil {
		return err
	}
	if err := a.Chosen.CheckCounts(a.Partitions-t.Meta.Partitions, max(set.Replicas, 1)); err != nil {
		return err
	}
	if err := b.provisioner.checkChosen(ctx, store, &t.Meta, a.Chosen); err != nil {
		return err
	}
	next, err := b.partitioners().replan(ctx, t, a, &set)
	if err != nil || a.DryRun {
		return err
	}
	if t.Meta.Grow != nil && next.Plan != t.Meta.Plan {
		return errcode.New(errcode.MetadataUnavailable, fmt.Sprintf("broker %d is adding partitions to topic %s", t.Meta.Creator.Broker, name), "try again")
	}
	if err := a.admit(name, &set, stream, b.levels.Prepare); err != nil {
		return err
	}
	tier, err := b.tiering.NextTier(ctx, &t.Meta, set.Tier.IsOn, next.Partitions)
	if err != nil {
		return err
	}
	subjects := t.subjectsAfter(&set, a.User)
	if next.Partitions > t.Meta.Partitions {
		return b.growLocked(ctx, store, t, growth{next, set, tier, a.Chosen, a.Given, subjects})
	}
	flows := meta.Bridging.Flows
	if a.flows != nil {
		flows, err = a.flows(&meta)
	}
	if err != nil {
		return err
	}
	meta, err = b.metadata.rewrite(ctx, store, t, func(m *catalog.Topic) {
		m.Bridging.Flows = flows
		m.Bridging.Subjects = subjects
		m.Settings = set.Text()
		noteChosenReplicas(m, &set, a.Given)
		m.Transactions = m.Transactions || a.transactions
		m.Plan = next.Plan
		if next.movesKeys {
			m.Reference = next.reference
		}
		m.Stream = stream
		m.Tier = cmp.Or(a.tier, tier)
		m.RetentionPaused = m.RetentionPaused && set.Tier.IsOn && !choosesRetention(&t.Set, &set)
		if a.state != nil {
			a.state(m)
		}
	})
	if err != nil {
		return err
	}
	_, err = b.replaceLocked(t, meta, set)
	return err
}

// admit works like the function of that name, and also covers a new configuration of the partitioner.
func (a *Alteration) admit(name string, set *setting.Topic, stream json.RawMessage, need func(feature string) *errcode.Error) *errcode.Error {
	if fault := admit(name, set, stream, need); fault != nil || a.config == nil {
		return fault
	}
	return need("a change of a partitioner's configuration")
}

// mayChangeSettings reports whether the alteration may change a topic setting.
func (a *Alteration) mayChangeSettings() bool {
	return !a.DryRun && (a.Settings != nil || a.Partitions > 0 || a.Partitioner != "" || a.PartitionerSettings != nil)
}

// mayChangeConfig reports whether the alteration may change what clients have configured.
func (a *Alteration) mayChangeConfig() bool {
	return a.mayChangeSettings() || !a.DryRun && a.Stream != nil
}

// nextStream returns the configuration of the topic's stream after the alteration.
func (a *Alteration) nextStream(t *Topic) json.RawMessage {
	if a.Stream != nil {
		return a.Stream
	}
	return t.Meta.Stream
}

// nextSettings returns the topic's settings after the alteration a.
func (b *Broker) nextSettings(ctx context.Context, store metadata.Store, t *Topic, a Alteration) (setting.Topic, error) {
	set := t.Set
	forPartitioner, fault := a.nextPartitionerSettings(t)
	if fault != nil {
		return set, fault
	}
	set.Partitioner = forPartitioner
	if a.Settings == nil {
		return set, nil
	}
	if err := a.Settings(&set); err != nil {
		return set, err
	}
	set.Stream = setting.ParseStream(a.nextStream(t)) // a.Settings may have replaced all settings
	set.Partitioner = forPartitioner
	set.ReadOnly = t.Set.ReadOnly
	d, err := b.plugins.describeStore(ctx, t.Meta.Store())
	if err != nil {
		return set, err
	}
	if err := fits(d, set); err != nil {
		return set, err
	}
	set.Replicas = cmp.Or(set.Replicas, t.Set.Replicas)
	if !isInternal(t.Meta.Name) {
		set.AdaptInSync(&t.Set, a.Given)
	}
	if err := set.CheckChange(t.Meta.Name, &t.Set); err != nil {
		return set, err
	}
	if err := b.provisioner.checkReplicaChange(ctx, store, d, t, &set); err != nil || set.Subjects == t.Set.Subjects {
		return set, err
	}
	return set, b.topics.checkSubjects(t.Meta.Name, set)
}

// replaceLocked serves a topic with new metadata and settings. The caller has opened any new partitions.
func (b *Broker) replaceLocked(t *Topic, meta catalog.Topic, set setting.Topic) (*Topic, error) {
	next := *t
	b.links.derive(&set, &meta)
	next.Meta = meta
	next.Set = set
	next.Transform = compileTransform(&set)
	next.altered = make(chan struct{})
	if meta.Plan != t.Meta.Plan || t.Plan.Plan() != meta.Plan {
		evaluator, err := partition.NewEvaluator(meta.Plan)
		if err != nil {
			return t, errcode.Wrap(errcode.PartitionerUnavailable, err, fmt.Sprintf("topic %s has a plan this version cannot run", meta.Name),
				"start a newer version")
		}
		next.Plan = evaluator
	}
	b.serveCalled(&next)
	errs := []error{b.opener.replicate(&next)}
	b.topics.put(&next)
	if next.IsAttached() && !t.IsAttached() { // a missing log can begin empty now
		b.queue.retryNow(meta.Store())
	}
	for p := range next.open() {
		errs = append(errs, next.applyTo(p))
	}
	return &next, settingsError(errs...)
}

// refenceLocked replaces a served topic if the fence has changed its settings.
func (b *Broker) refenceLocked(t *Topic) error {
	set := t.Set
	b.links.derive(&set, &t.Meta)
	if set.Mirror == t.Set.Mirror && set.IsFenced == t.Set.IsFenced {
		return nil
	}
	_, err := b.replaceLocked(t, t.Meta, set)
	return err
}

// catchUpLocked applies changes in meta that t does not have yet, for example after a change with an unknown outcome.
// It also completes or undoes an interrupted addition of partitions. It returns the new version of the topic.
func (b *Broker) catchUpLocked(ctx context.Context, store metadata.Store, t *Topic, meta catalog.Topic) (*Topic, error) {
	if meta.Version != t.Meta.Version {
		set, fault := setting.Parse(meta.Settings)
		if fault != nil {
			return t, fault
		}
		wide, err := b.widen(ctx, t, meta, meta.Partitions)
		if err != nil {
			return t, err
		}
		if t, err = b.replaceLocked(wide, meta, set); err != nil {
			return t, err
		}
	}
	if meta.Grow == nil || !b.peers.mayFinish(&meta) {
		return t, nil
	}
	if meta.Grow.Reorders != meta.Plan.Reorders { // the partitioner's settings for the new plan were lost with the request
		err := b.shrinkLocked(ctx, store, t, meta.Grow.Partitions)
		return t.Current(), err
	}
	return b.finishGrowthLocked(ctx, store, t, meta, t.Set)
}
