package broker

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// growth is a plan with more partitions, and what changes together with it.
type growth struct {
	nextPlan
	set      setting.Topic
	tier     catalog.Tier
	chosen   ChosenReplicas
	given    []string // see Alteration
	subjects bridging.Subjects
}

// growLocked adds partitions in three steps: it writes the intention to the metadata, creates the directories, and
// writes the result. If it is interrupted, catchUpLocked continues. If the directories cannot be created, the change is
// undone.
//
// New settings of the partitioner belong to the new plan, so they are written in the last step. The topic has no room for
// both versions.
func (b *Broker) growLocked(ctx context.Context, store metadata.Store, t *Topic, next growth) error {
	interim := next.set
	interim.Partitioner = t.Set.Partitioner
	meta, err := b.metadata.rewrite(ctx, store, t, func(m *catalog.Topic) {
		m.Bridging.Subjects = next.subjects
		m.Settings = interim.Text()
		noteChosenReplicas(m, &next.set, next.given)
		m.Tier = next.tier
		m.Grow = &next.Plan
		m.GrowReference = next.reference
		m.Creator = b.peers.creator()
	})
	if err != nil {
		return err
	}
	if t, err = b.replaceLocked(t, meta, interim); err != nil {
		return err
	}
	if b.InCluster() {
		next.chosen.addTo(&meta)
	}
	_, err = b.finishGrowthLocked(ctx, store, t, meta, next.set)
	if errors.Is(err, errcode.Of(errcode.StorageUnavailable)) {
		if undo := b.shrinkLocked(ctx, store, t, next.Partitions); undo != nil {
			b.log.Warn("incomplete new partitions remain; will retry at the next start", "topic", t.Meta.Name, "err", undo)
		}
	}
	return err
}

// finishGrowthLocked creates the partitions in meta.Grow and serves them with the settings set.
func (b *Broker) finishGrowthLocked(ctx context.Context, store metadata.Store, t *Topic, meta catalog.Topic, set setting.Topic) (*Topic, error) {
	count := meta.Grow.Partitions
	if b.InCluster() {
		var err error
		if t, meta, err = b.takeOverLocked(ctx, store, t, meta); err != nil {
			return t, err
		}
	}
	wide, err := b.widen(ctx, t, meta, count)
	if err != nil {
		return t, err
	}
	meta, err = b.metadata.rewrite(ctx, store, t, func(m *catalog.Topic) {
		m.Epochs = append(m.Epochs, make([]record.Epoch, count-m.Partitions)...)
		m.Partitions = count
		m.Plan = *m.Grow
		m.Settings = set.Text()
		m.Grow = nil
		m.Creator = nil
		m.Reference = m.GrowReference
		m.GrowReference = catalog.Reference{}
	})
	if err == nil {
		return b.replaceLocked(wide, meta, set)
	}
	b.opener.discard(wide.partitions[len(t.partitions):]...)
	return t, err
}

// takeOverLocked makes this broker the one that adds the partitions in meta.Grow, and chooses their brokers. If another
// broker was adding them, its next write fails, because the topic has changed.
func (b *Broker) takeOverLocked(ctx context.Context, store metadata.Store, t *Topic, meta catalog.Topic) (*Topic, catalog.Topic, error) {
	if self := b.peers.creator(); meta.Creator == nil || *meta.Creator != *self {
		var err error
		if meta, err = b.metadata.rewrite(ctx, store, t, func(m *catalog.Topic) { m.Creator = self }); err != nil {
			return t, meta, err
		}
		if t, err = b.replaceLocked(t, meta, t.Set); err != nil {
			return t, meta, err
		}
	}
	err := b.provisioner.assign(ctx, store, &meta)
	if errors.Is(err, catalog.ErrUnknown) {
		err = errOvertaken
	} else if err != nil {
		err = errcode.Wrap(errcode.MetadataUnavailable, err,
			fmt.Sprintf("the brokers of new partitions of %s could not be written to metadata%s", meta.Name, because(err)), "try again")
	}
	return t, meta, err
}

// widen returns t with count partitions. If one of the new partitions cannot be opened, it closes the others.
func (b *Broker) widen(ctx context.Context, t *Topic, meta catalog.Topic, count int32) (*Topic, error) {
	first := len(t.partitions)
	more := int(count) - len(t.partitions)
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
		if err := b.provisioner.makeEverywhere(ctx, &wide.Meta, first); err != nil {
			return nil, err
		}
	}
	b.opener.openRemote(&wide, first)
	b.opener.openPartitions(ctx, &wide, first)
	for _, fault := range wide.faults[first:] {
		if fault != nil {
			b.opener.discard(wide.partitions[first:]...)
			return nil, fault
		}
	}
	return &wide, nil
}

// shrinkLocked removes new partitions whose creation could not be completed. It changes nothing if they are already
// part of the topic. In a cluster, their empty directories stay until the topic grows again or is deleted.
func (b *Broker) shrinkLocked(ctx context.Context, store metadata.Store, t *Topic, count int32) error {
	meta, err := b.metadata.reread(ctx, store, t)
	if err != nil || meta.Grow == nil {
		return err
	}
	for i := t.Meta.Partitions; i < count && !b.InCluster(); i++ { // in a cluster, another broker may use them by now
		engine, err := b.plugins.source.Engine(ctx, t.Meta.Store())
		if err != nil {
			return err
		}
		if err := engine.Delete(ctx, storage.Partition{Topic: t.Meta.Name, TopicID: t.Meta.ID, ID: partition.ID(i)}); err != nil {
			return err
		}
	}
	meta, err = b.metadata.rewrite(ctx, store, t, func(m *catalog.Topic) {
		m.Grow = nil
		m.GrowReference = catalog.Reference{}
		m.Creator = nil
	})
	if err != nil {
		return err
	}
	_, err = b.replaceLocked(t, meta, t.Set)
	return err
}
