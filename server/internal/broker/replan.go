package broker

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/setting"
)

// Alteration describes a change of a topic.
type Alteration struct {
	// Settings changes the settings in place, or returns why it cannot. nil: no change.
	Settings    func(s *setting.Topic) *errcode.Error
	Partitioner string // empty: no change
	Partitions  int32  // 0: no change
	// AcceptReorder allows keys to move to other partitions, where their new records are not ordered with earlier ones.
	AcceptReorder bool
	Stream        json.RawMessage // replaces that of catalog.Topic; nil: no change
}

// AlterTopic changes a topic. On return the change is durable and applies to all later publishes; pending publishes do
// not fail. A new plan is valid as soon as the metadata has it.
func (b *Broker) AlterTopic(ctx context.Context, name string, a Alteration) error {
	return b.alter(ctx, b.Lookup, name, a)
}

// AlterGroupsTopic is AlterTopic for GroupsTopic, which AlterTopic does not find.
func (b *Broker) AlterGroupsTopic(ctx context.Context, a Alteration) error {
	return b.alter(ctx, b.lookup, GroupsTopic, a)
}

func (b *Broker) alter(ctx context.Context, lookup func([]byte) *Topic, name string, a Alteration) error {
	err := b.change(ctx, func(ctx context.Context) error {
		for try := 1; ; try++ {
			err := b.alterLocked(ctx, lookup([]byte(name)), name, a)
			if !errors.Is(err, errOvertaken) || try == advanceTries {
				return err
			}
		}
	})
	if err == nil {
		b.settle(ctx, name)
	}
	return err
}

func (b *Broker) alterLocked(ctx context.Context, t *Topic, name string, a Alteration) error {
	if t == nil {
		return errcode.New(errcode.UnknownTopic, fmt.Sprintf("topic %s does not exist", name), "TOPIC LIST shows what does")
	}
	store, err := b.Metadata(ctx)
	if err != nil {
		return err
	}
	meta, err := b.fresh(ctx, store, t)
	if err != nil {
		return err
	}
	// First finish an earlier change that was interrupted.
	if t, err = b.catchUpLocked(ctx, store, t, meta); err != nil {
		return err
	}
	set, err := b.nextSettings(ctx, store, t, a)
	if err != nil {
		return err
	}
	next, err := b.nextPlan(ctx, t, a)
	if err != nil {
		return err
	}
	if t.Meta.Grow != nil && next != t.Meta.Plan {
		return errcode.New(errcode.MetadataUnavailable, fmt.Sprintf("broker %d is adding partitions to topic %s", t.Meta.Maker.Broker, name), "try again")
	}
	if next.Partitions > t.Meta.Partitions {
		return b.growLocked(ctx, store, t, set, next)
	}
	meta, err = b.rewrite(ctx, store, t, func(m *catalog.Topic) {
		m.Settings, m.Plan = set.Text(), next
		if a.Stream != nil {
			m.Stream = a.Stream
		}
	})
	if err != nil {
		return err
	}
	_, err = b.replaceLocked(t, meta, set)
	return err
}

// nextSettings returns the topic's settings after the alteration a.
func (b *Broker) nextSettings(ctx context.Context, store metadata.Store, t *Topic, a Alteration) (setting.Topic, error) {
	set := t.Set
	if a.Settings == nil {
		return set, nil
	}
	if err := a.Settings(&set); err != nil {
		return set, err
	}
	keep, err := b.plugins.Engine(ctx, t.Meta.Store())
	if err != nil {
		return set, err
	}
	if err := fits(keep.Description(), set); err != nil {
		return set, err
	}
	if err := b.checkReplicaChange(ctx, store, keep.Description(), t, &set); err != nil {
		return set, err
	}
	return set, b.checkSubjectChange(t, set)
}

// nextPlan returns the topic's plan after the alteration a. If the alteration does not affect the plan, nextPlan
// returns the current plan.
func (b *Broker) nextPlan(ctx context.Context, t *Topic, a Alteration) (partition.Plan, error) {
	now := t.Meta.Plan
	by, count := now.By(), t.Meta.Partitions
	if a.Partitioner != "" {
		by = a.Partitioner
	}
	if a.Partitions != 0 {
		count = a.Partitions
	}
	switch {
	case count < t.Meta.Partitions:
		return now, errcode.New(errcode.BadSetting,
			fmt.Sprintf("topic %s has %d partitions, and their number only grows", t.Meta.Name, t.Meta.Partitions), "choose a larger one")
	case a.Partitioner == "" && count == t.Meta.Partitions:
		return now, nil
	}
	next, err := b.plan(ctx, t.Meta.Name, by, count)
	if err != nil {
		return now, err
	}
	next.Version = now.Version
	if next == now && next.Kind != partition.KindCalled {
		return now, nil // the plan stays
	}
	next.Version++
	if err := b.mayMove(ctx, t, next, a.AcceptReorder); err != nil {
		return now, err
	}
	return next, nil
}

// mayMove returns an error with the number of recent keys that a plan would move, unless that is accepted.
func (b *Broker) mayMove(ctx context.Context, t *Topic, next partition.Plan, accepted bool) error {
	if accepted || !t.Meta.Plan.Keyed() || t.Meta.Plan.Places(next) {
		return nil
	}
	keys := t.state.recent.distinct()
	moved, err := b.moved(ctx, t, next, keys)
	what := ""
	switch {
	case err != nil:
		what = fmt.Sprintf("keys of %s would move to other partitions, how many is not known: %v", t.Meta.Name, err)
	case keys.Len() == 0:
		what = fmt.Sprintf("keys of %s would move to other partitions; how many is not known, because none was seen since the server started", t.Meta.Name)
	default:
		what = fmt.Sprintf("%d of %d recent keys of %s (%d%%) would move to other partitions, out of order with their earlier records",
			moved, keys.Len(), t.Meta.Name, (200*moved+keys.Len())/(2*keys.Len()))
	}
	return errcode.New(errcode.BadSetting, what, "add the setting accept_reorder=true to accept that")
}

// moved counts the keys that would get another partition with the plan next.
func (b *Broker) moved(ctx context.Context, t *Topic, next partition.Plan, keys *partition.Keys) (int, error) {
	then := &Topic{}
	var err error
	if then.Plan, err = partition.NewEvaluator(next); err != nil {
		return 0, err
	}
	if next.Kind == partition.KindCalled {
		then.remote = b.newRemotePartitioner(t.Meta.Name, next)
	}
	from, to := make([]partition.ID, keys.Len()), make([]partition.ID, keys.Len())
	if err := t.partitionsOf(ctx, keys, from); err != nil {
		return 0, err
	}
	if err := then.partitionsOf(ctx, keys, to); err != nil {
		return 0, err
	}
	n := 0
	for i := range from {
		if from[i] != to[i] {
			n++
		}
	}
	return n, nil
}

// errOvertaken means that another broker has changed a topic since this one has read it.
var errOvertaken = errcode.New(errcode.MetadataUnavailable, "another broker changes the topic at the same time", "try again")

// rewrite changes a topic in the metadata. Leader epochs that were advanced concurrently are kept. It returns
// errOvertaken if the topic is not the one that t was made from.
func (b *Broker) rewrite(ctx context.Context, store metadata.Store, t *Topic, change func(m *catalog.Topic)) (catalog.Topic, error) {
	for try := 1; ; try++ {
		meta, err := b.fresh(ctx, store, t)
		if err != nil {
			return meta, err
		}
		if b.opt.Cluster != nil && meta.Version != t.Meta.Version {
			return meta, errOvertaken
		}
		change(&meta)
		err = catalog.Update(ctx, store, &meta)
		if err == nil {
			return meta, nil
		}
		if !errors.Is(err, catalog.ErrUnknown) || try == advanceTries {
			return meta, errcode.Wrap(errcode.MetadataUnavailable, err, fmt.Sprintf("topic %s could not be written to metadata%s", t.Meta.Name, because(err)),
				"look with TOPIC INFO, then try again")
		}
	}
}

// replaceLocked serves a topic with new metadata and settings. The caller has opened any new partitions.
func (b *Broker) replaceLocked(t *Topic, meta catalog.Topic, set setting.Topic) (*Topic, error) {
	next := *t
	next.Meta, next.Set, next.altered = meta, set, make(chan struct{})
	if meta.Plan != t.Meta.Plan || t.Plan.Plan() != meta.Plan {
		evaluator, err := partition.NewEvaluator(meta.Plan)
		if err != nil {
			return t, errcode.Wrap(errcode.PartitionerUnavailable, err, fmt.Sprintf("topic %s has a plan this version cannot run", meta.Name),
				"start a newer version")
		}
		next.Plan, next.remote = evaluator, nil
		if meta.Plan.Kind == partition.KindCalled {
			next.remote = b.newRemotePartitioner(meta.Name, meta.Plan)
		}
	}
	replicaErr := b.replicate(&next)
	b.mu.Lock()
	b.topics[meta.Name] = &next
	b.recordings.setLocked(meta.Name, set)
	b.changeLog.addLocked("")
	b.mu.Unlock()
	before := t.state.newest.Swap(&next)
	close(before.altered)
	return &next, b.apply(&next, replicaErr)
}

// catchUpLocked applies changes in meta that t does not have yet, for example after a change with an unknown outcome.
// It also completes an interrupted addition of partitions. It returns the new version of the topic.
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
	if meta.Grow == nil || !b.mayFinish(&meta) {
		return t, nil
	}
	return b.finishGrowthLocked(ctx, store, t, meta)
}

// growLocked adds partitions in three steps: it writes the intention to the metadata, creates the directories, and
// writes the result. If it is interrupted, catchUpLocked continues. If the directories cannot be created, the change is
// undone.
func (b *Broker) growLocked(ctx context.Context, store metadata.Store, t *Topic, set setting.Topic, next partition.Plan) error {
	meta, err := b.rewrite(ctx, store, t, func(m *catalog.Topic) { m.Settings, m.Grow, m.Maker = set.Text(), &next, b.maker() })
	if err != nil {
		return err
	}
	if t, err = b.replaceLocked(t, meta, set); err != nil {
		return err
	}
	_, err = b.finishGrowthLocked(ctx, store, t, meta)
	if errors.Is(err, errcode.Of(errcode.StorageUnavailable)) {
		if undo := b.shrinkLocked(ctx, store, t, next.Partitions); undo != nil {
			b.log.Warn("incomplete new partitions remain; will retry at the next start", "topic", t.Meta.Name, "err", undo)
		}
	}
	return err
}

// finishGrowthLocked creates the partitions in meta.Grow and serves them.
func (b *Broker) finishGrowthLocked(ctx context.Context, store metadata.Store, t *Topic, meta catalog.Topic) (*Topic, error) {
	count := meta.Grow.Partitions
	if b.opt.Cluster != nil {
		var err error
		if t, meta, err = b.takeOverLocked(ctx, store, t, meta); err != nil {
			return t, err
		}
	}
	wide, err := b.widen(ctx, t, meta, count)
	if err != nil {
		return t, err
	}
	meta, err = b.rewrite(ctx, store, t, func(m *catalog.Topic) {
		m.Epochs = append(m.Epochs, make([]record.Epoch, count-m.Partitions)...)
		m.Partitions, m.Plan, m.Grow, m.Maker = count, *m.Grow, nil, nil
	})
	if err == nil {
		return b.replaceLocked(wide, meta, t.Set)
	}
	b.closeFrom(wide, len(t.partitions))
	return t, err
}

// takeOverLocked makes this broker the one that adds the partitions in meta.Grow, and chooses their brokers. If another
// broker was adding them, its next write fails, because the topic has changed.
func (b *Broker) takeOverLocked(ctx context.Context, store metadata.Store, t *Topic, meta catalog.Topic) (*Topic, catalog.Topic, error) {
	if self := b.maker(); meta.Maker == nil || *meta.Maker != *self {
		var err error
		if meta, err = b.rewrite(ctx, store, t, func(m *catalog.Topic) { m.Maker = self }); err != nil {
			return t, meta, err
		}
		if t, err = b.replaceLocked(t, meta, t.Set); err != nil {
			return t, meta, err
		}
	}
	err := b.assign(ctx, store, &meta)
	if errors.Is(err, catalog.ErrUnknown) {
		err = errOvertaken
	} else if err != nil {
		err = errcode.Wrap(errcode.MetadataUnavailable, err, fmt.Sprintf("the brokers of new partitions of %s could not be written to metadata%s", meta.Name, because(err)), "try again")
	}
	return t, meta, err
}

// widen returns t with count partitions. If one of the new partitions cannot be opened, it closes the others.
func (b *Broker) widen(ctx context.Context, t *Topic, meta catalog.Topic, count int32) (*Topic, error) {
	first, more := len(t.partitions), int(count)-len(t.partitions)
	if more <= 0 {
		return t, nil
	}
	wide := *t
	wide.Meta = meta
	wide.Meta.Epochs = append(slices.Clone(meta.Epochs), make([]record.Epoch, int(count)-len(meta.Epochs))...)
	wide.partitions = append(slices.Clone(t.partitions), make([]*commitlog.Partition, more)...)
	wide.faults = append(slices.Clone(t.faults), make([]*errcode.Error, more)...)
	if t.lazyPartitions != nil {
		wide.lazyPartitions = append(slices.Clone(t.lazyPartitions), make([]*lazyPartition, more)...)
	}
	if len(wide.Meta.Parts) > 0 && int(count) > int(meta.Partitions) {
		if err := b.makeEverywhere(ctx, &wide.Meta, first); err != nil {
			return nil, err
		}
	}
	b.openRemote(&wide, first)
	b.openPartitions(ctx, &wide, first)
	for _, fault := range wide.faults[first:] {
		if fault != nil {
			b.closeFrom(&wide, first)
			return nil, fault
		}
	}
	return &wide, nil
}

// closeFrom closes the partitions of t whose index is at least first. They were never served.
func (b *Broker) closeFrom(t *Topic, first int) {
	b.closePartitions(&Topic{partitions: t.partitions[first:]})
}

// shrinkLocked removes new partitions whose creation could not be completed. It changes nothing if they are already
// part of the topic. In a cluster, their empty directories stay until the topic grows again or is deleted.
func (b *Broker) shrinkLocked(ctx context.Context, store metadata.Store, t *Topic, count int32) error {
	meta, err := b.fresh(ctx, store, t)
	if err != nil || meta.Grow == nil {
		return err
	}
	keep, err := b.plugins.Engine(ctx, t.Meta.Store())
	if err != nil {
		return err
	}
	for i := t.Meta.Partitions; i < count && b.opt.Cluster == nil; i++ { // in a cluster, another broker may use them by now
		if err := keep.Delete(ctx, storage.Partition{Topic: t.Meta.Name, TopicID: t.Meta.ID, ID: partition.ID(i)}); err != nil {
			return err
		}
	}
	meta, err = b.rewrite(ctx, store, t, func(m *catalog.Topic) { m.Grow, m.Maker = nil, nil })
	if err != nil {
		return err
	}
	_, err = b.replaceLocked(t, meta, t.Set)
	return err
}
