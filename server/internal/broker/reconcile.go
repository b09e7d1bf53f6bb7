package broker

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// reconcile makes the served topics equal to the metadata: it finishes interrupted deletions and creations, serves
// missing topics, and removes deleted ones. It runs at the start, and after changes whose outcome was unknown.
func (b *Broker) reconcile(ctx context.Context) error {
	// Opening has no deadline, because it may take long. Each call fails if it makes no progress.
	return b.changes.alone(ctx, func(ctx context.Context) error {
		store, err := b.Metadata(ctx)
		if err != nil {
			return err
		}
		contents, err := b.metadata.readAll(ctx, store)
		if err != nil {
			return fmt.Errorf("read topics from metadata: %w", err)
		}
		known := make(map[string]string, len(contents.Topics))
		ids := make(map[string]bool, len(contents.Topics))
		for _, meta := range contents.Topics {
			known[meta.Name] = meta.ID
			ids[meta.ID] = true
		}
		b.changes.incomplete.Store(false)
		for _, t := range b.topics.withInternal() {
			if known[t.Meta.Name] != t.Meta.ID {
				b.dropLocked(t)
				defer b.topics.forget(t)
			}
		}
		if err := errors.Join(b.opt.Snapshots.Retain(ids), b.opt.Progress.Retain(ids)); err != nil {
			b.log.Warn("snapshots of deleted topics remain until the next start", "err", err)
		}
		b.called.Retain(contents.Topics)
		b.plugins.source.Retain(contents.Topics)
		b.buryLocked(ctx, store, contents.Tombstones)
		b.serveAllLocked(ctx, store, contents.Topics)
		return context.Cause(ctx) // if ctx has ended, the comparison is incomplete
	})
}

// buryLocked deletes this broker's files of deleted topics. It logs errors and continues with the next topic.
func (b *Broker) buryLocked(ctx context.Context, store metadata.Store, graves []catalog.Tombstone) {
	for _, grave := range graves {
		if t := b.topics.lookup([]byte(grave.Name)); t != nil && t.Meta.ID == grave.ID {
			continue // its deletion is applied soon
		}
		if err := b.finishDeletionLocked(ctx, store, grave); err != nil {
			b.changes.incomplete.Store(true)
			b.log.Warn("files of a deleted topic remain; will retry", "topic", grave.Name, "id", grave.ID, "err", err)
		}
	}
}

// serveAllLocked serves every topic that is not served yet, and applies changes to the others. It logs errors and
// continues with the next topic.
func (b *Broker) serveAllLocked(ctx context.Context, store metadata.Store, topics []catalog.Topic) {
	for _, meta := range topics {
		t := b.topics.lookup([]byte(meta.Name))
		if t == nil && meta.State == catalog.Creating && meta.Creator != nil {
			if meta.Creator.Broker != b.peers.cluster.Self().Broker {
				continue // that broker creates it
			}
			if !meta.Adopt { // otherwise there are records, and the creation is completed
				if !b.removeHalfMade(ctx, store, meta) {
					b.changes.incomplete.Store(true)
				}
				continue
			}
		}
		if t == nil {
			var err error
			if t, err = b.serveLocked(ctx, store, meta); err != nil {
				b.log.Error("topic is offline", "topic", meta.Name, "err", err)
				continue
			}
			meta = t.Meta
		}
		_, err := b.catchUpLocked(ctx, store, t, meta)
		b.opener.relocateLocked(ctx, t.Current())
		if errors.Is(err, errOvertaken) { // the other change is applied soon
			continue
		}
		if err != nil {
			b.changes.incomplete.Store(true)
			b.log.Error("a change of the topic is not applied yet; will retry", "topic", meta.Name, "err", err)
		}
	}
}

// reconcileLater schedules a reconciliation after a metadata or storage plugin has restarted. During the first start it
// does nothing.
func (b *Broker) reconcileLater() {
	select {
	case <-b.ready:
		b.changes.requestReconcile()
	default:
	}
}

// serveLocked makes a topic available to Lookup. The partitions of an existing topic are opened later (see openQueue). For
// a topic that is being created, all partitions are opened first, and the creation is completed here.
func (b *Broker) serveLocked(ctx context.Context, store metadata.Store, meta catalog.Topic) (*Topic, error) {
	evaluator, err := partition.NewEvaluator(meta.Plan)
	if err != nil {
		return nil, errcode.Wrap(errcode.PartitionerUnavailable, err, fmt.Sprintf("topic %s has a plan this version cannot run", meta.Name),
			"start a newer version")
	}
	set, err := setting.Parse(meta.Settings)
	if err != nil {
		return nil, err
	}
	b.links.derive(&set, &meta)
	if meta.State != catalog.Live {
		if err := b.provisioner.makeEverywhere(ctx, &meta, 0); err != nil {
			return nil, err
		}
	}
	t := &Topic{
		Meta: meta, Set: set, Plan: evaluator, Transform: compileTransform(&set), state: newTopicState(), altered: make(chan struct{}),
		partitions: make([]*commitlog.Partition, meta.Partitions), faults: make([]*errcode.Error, meta.Partitions),
	}
	if meta.Store() == catalog.DefaultStore {
		_, t.diskBytes = b.opt.Plugins.Data.LogDisk()
	}
	t.state.timeout = b.opt.PublishTimeout
	t.state.defaultMessageBytes = b.Creation().Defaults.MessageBytes()
	if b.InCluster() {
		t.state.replicas = b.peers.cluster.Replicas()
	}
	t.state.newest.Store(t)
	b.opener.openRemote(t, 0)
	if meta.State == catalog.Live {
		b.queue.add(t)
	} else if err := b.makeLocked(ctx, store, t); err != nil {
		b.opener.discard(t.partitions...)
		return nil, err
	}
	b.serveCalled(t)
	_ = b.opener.replicate(t) // only a change of settings can fail
	b.topics.put(t)
	return t, nil
}

// makeLocked opens all partitions of a topic that is being created. Then it records in the metadata that the topic is
// complete (catalog.Live).
func (b *Broker) makeLocked(ctx context.Context, store metadata.Store, t *Topic) error {
	if dirty := b.opener.openPartitions(ctx, t, 0); len(dirty) > 0 {
		if err := b.opener.advanceEpochs(ctx, store, t, dirty); err != nil {
			return err
		}
	}
	for _, fault := range t.faults {
		if fault != nil {
			return fault
		}
	}
	t.Meta.State = catalog.Live
	t.Meta.Adopt = false
	t.Meta.Creator = nil
	if err := catalog.Update(ctx, store, &t.Meta); err != nil {
		return errcode.Wrap(errcode.MetadataUnavailable, err, fmt.Sprintf("topic %s could not be written to metadata%s", t.Meta.Name, because(err)),
			"check with TOPIC LIST, then try again")
	}
	return nil
}

const (
	// reconcilePause is the pause between attempts to reconcile after a change of unknown outcome.
	reconcilePause = time.Second
	// retryPause is the pause between attempts to apply changes that have failed.
	retryPause = 30 * time.Second
)

// reconcileLoop compares topics with the metadata after each request, and retries until that succeeds. Requests follow
// changes with an unknown outcome and restarts of plugins.
func (b *Broker) reconcileLoop(ctx context.Context) error {
	select {
	case <-b.ready:
	case <-ctx.Done():
		return nil
	}
	retry := time.NewTicker(retryPause)
	defer retry.Stop()
	for {
		select {
		case <-b.changes.reconcileDue:
		case <-retry.C:
			if !b.changes.incomplete.Load() {
				continue
			}
		case <-ctx.Done():
			return nil
		}
		for warned := false; ; {
			err := b.reconcile(ctx)
			if err == nil {
				b.log.Info("topics are in agreement with the metadata store")
				break
			}
			if !warned {
				warned = true
				b.log.Warn("topics could not be compared with the metadata store; will retry", "err", err)
			}
			if backoff.Sleep(ctx, reconcilePause) != nil {
				return nil
			}
		}
	}
}
