package broker

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// DeleteTopic deletes a topic and its records. On return the name is free. It returns UNKNOWN_TOPIC if the topic does
// not exist, or has another id than the one that is given. An empty id matches any.
//
// The deletion's transaction also raises /plans/floor above the plan's version. Without it, a producer with the plan of
// a deleted topic would use the old number of partitions for a new topic of the same name. A time as the version was
// rejected, because it repeats when a clock is set back.
func (b *Broker) DeleteTopic(ctx context.Context, name, id string) error {
	var partitions int32
	if t := b.topics.LookupStored([]byte(name)); t != nil {
		partitions = t.Meta.Partitions
	}
	err := b.changes.runBeside(ctx, name, partitions, func(ctx context.Context) error {
		if t := b.topics.LookupStored([]byte(name)); t != nil && (id == "" || t.Meta.ID == id) {
			if t.Set.IsFenced && !b.links.Follows(t.Set.Mirror) { // a former primary cannot rejoin with a partition that is lost for good
				return t.Set.CheckWritable(name)
			}
			return b.deleteLocked(ctx, t)
		} else if id == "" && b.giveUpAdoptionLocked(ctx, name) {
			return nil
		}
		return errcode.New(errcode.UnknownTopic, fmt.Sprintf("topic %s does not exist", name), "TOPIC LIST lists the topics")
	})
	if err == nil {
		b.peers.awaitApplied(ctx, name)
	}
	return err
}

// detach deletes a topic if it is still attached, so its history stays.
func (b *Broker) detach(ctx context.Context, t *Topic) error {
	return b.deleteIf(ctx, t, (*Topic).IsAttached)
}

// deleteIf deletes a topic if its newest version meets a condition.
func (b *Broker) deleteIf(ctx context.Context, t *Topic, condition func(*Topic) bool) error {
	defer b.peers.awaitApplied(ctx, t.Meta.Name)
	return b.changes.run(ctx, func(ctx context.Context) error {
		now := b.topics.lookupSame(t)([]byte(t.Meta.Name))
		if now == nil || !condition(now) {
			return errOvertaken
		}
		return b.deleteLocked(ctx, now)
	})
}

// RenewInternalTopic deletes one of the broker's own topics, which may be offline, and creates it again.
func (b *Broker) RenewInternalTopic(ctx context.Context, name string, set setting.Topic) (*Topic, error) {
	err := b.changes.run(ctx, func(ctx context.Context) error {
		if t := b.topics.lookup([]byte(name)); t != nil {
			return b.deleteLocked(ctx, t)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return b.InternalTopic(ctx, name, set)
}

func (b *Broker) deleteLocked(ctx context.Context, t *Topic) error {
	store, err := b.Metadata(ctx)
	if err != nil {
		return err
	}
	name := t.Meta.Name
	var grave catalog.Tombstone
	for try := 1; ; try++ {
		fresh, err := b.metadata.reread(ctx, store, t)
		if err != nil {
			return err
		}
		isTakenOver := t.IsAttached() && !fresh.Tier.Attached
		if isTakenOver || t.Set.IsKept && !fresh.Mirror.IsKept() { // the request was not meant to delete records that are in use
			return errOvertaken
		}
		if grave, err = catalog.Delete(ctx, store, fresh); err == nil {
			break
		}
		if errors.Is(err, catalog.ErrUnknown) && try < advanceTries { // the topic has changed at the same time
			continue
		}
		return errcode.Wrap(errcode.MetadataUnavailable, err, fmt.Sprintf("topic %s could not be deleted from metadata%s", name, because(err)),
			"check with TOPIC LIST, then try again")
	}
	b.dropLocked(t)
	b.report(Event{Kind: TopicDeleted, Topic: t})
	if err := b.finishDeletionLocked(ctx, store, grave); err != nil {
		b.changes.incomplete.Store(true) // the topic is deleted for all clients
		b.log.Warn("files of a deleted topic remain; will retry", "topic", name, "id", grave.ID, "err", err)
	}
	b.topics.forget(t)
	return nil
}

// dropLocked removes t from the served topics. Pending publishes and readers get TOPIC_DELETED. The caller deletes the
// files and then calls forget.
func (b *Broker) dropLocked(t *Topic) {
	b.topics.remove(t)
	close(t.state.gone)
	deleted := errcode.New(errcode.TopicDeleted, fmt.Sprintf("topic %s was deleted", t.Meta.Name), "create it again, or use another")
	b.queue.removeTopic(t, deleted)
	b.called.Drop(t.Meta.ID)
	if t.state.replicas != nil {
		t.state.replicas.RemoveTopic(t.Meta.ID)
	}
	for p := range t.open() {
		p.Close(deleted)
		if p.IsRemote() { // the deletion of the files closes other logs
			_ = p.Log().Close(context.Background()) // it does not fail or block
		}
	}
	if err := errors.Join(b.opt.Snapshots.Remove(t.Meta.ID), b.opt.Progress.Remove(t.Meta.ID)); err != nil {
		b.log.Warn("snapshots of a deleted topic remain until the next start", "topic", t.Meta.Name, "err", err)
	}
}

// finishDeletionLocked removes the files of a deleted topic, and then its tombstone.
func (b *Broker) finishDeletionLocked(ctx context.Context, store metadata.Store, grave catalog.Tombstone) error {
	self := catalog.NoBroker
	if len(grave.Brokers) > 0 && b.InCluster() {
		self = b.peers.cluster.Self().Broker
		if !slices.Contains(grave.Brokers, self) {
			return nil
		}
	}
	engine, err := b.plugins.source.Engine(ctx, grave.Store())
	if err != nil {
		return err
	}
	for i := range grave.Partitions {
		part := storage.Partition{Topic: grave.Name, TopicID: grave.ID, ID: partition.ID(i)}
		if grave.KeepsLogs {
			if err := b.Data().Discard(part); err != nil {
				return err
			}
		}
		if err := engine.Delete(ctx, part); err != nil {
			return err
		}
	}
	if err := b.opt.Removals.Remove(grave.ID); err != nil {
		return err
	}
	return catalog.Bury(ctx, store, grave, self)
}
