package broker

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// follow applies the changes of topics that other brokers make, until ctx ends.
func (b *Broker) follow(ctx context.Context) error {
	select {
	case <-b.ready:
	case <-ctx.Done():
		return nil
	}
	catalog.Watch(ctx, catalog.WatchOptions{
		Prefixes: []string{catalog.TopicsPrefix},
		Store:    b.Metadata,
		Load: func(ctx context.Context, store metadata.Store) (metadata.Revision, error) {
			snap, err := store.List(ctx, catalog.TopicsPrefix) // for the revision
			if err != nil {
				return 0, err
			}
			return snap.Revision, b.reconcile(ctx)
		},
		Apply:  b.applyEvents,
		Failed: func(err error) { b.log.Debug("changes of topics are read again", "err", err) },
		Pause:  reconcilePause,
	})
	return nil
}

func (b *Broker) applyEvents(ctx context.Context, events []metadata.Event) error {
	for _, e := range events {
		name := strings.TrimPrefix(e.Key, catalog.TopicsPrefix)
		t := b.topics.lookup([]byte(name))
		isApplied := t != nil && t.Meta.Version >= e.Version
		if !e.Deleted && (isApplied || t == nil && catalog.IsCreating(e.Entry)) {
			continue
		}
		if err := b.applyStored(ctx, name); err != nil {
			b.log.Warn("a change of a topic is not applied yet; will retry", "topic", name, "err", err)
			b.changes.requestReconcile()
		}
	}
	return nil
}

// applyStored makes the served topic of a name equal to its metadata.
func (b *Broker) applyStored(ctx context.Context, name string) error {
	return b.changes.runBeside(ctx, name, 1, func(ctx context.Context) error {
		store, err := b.Metadata(ctx)
		if err != nil {
			return err
		}
		t := b.topics.lookup([]byte(name))
		meta, err := b.metadata.read(ctx, store, name)
		gone := errors.Is(err, catalog.ErrUnknown)
		if err != nil && !gone {
			return err
		}
		replaced := t != nil && t.Meta.ID != meta.ID
		if replaced {
			b.dropLocked(t)
			defer b.topics.forget(t)
		}
		if gone || replaced { // there may also be files of a topic that was never served, because its creation has failed
			graves, err := catalog.Tombstones(ctx, store)
			if err != nil {
				return err
			}
			isOther := func(grave catalog.Tombstone) bool { return grave.Name != name }
			b.buryLocked(ctx, store, slices.DeleteFunc(graves, isOther))
		}
		if !gone && meta.State == catalog.Live { // otherwise its creator completes it
			b.serveAllLocked(ctx, store, []catalog.Topic{meta})
		}
		return nil
	})
}

// DropIfDeleted stops serving a topic that another broker has deleted. Call it before a creation is answered with an
// existing topic, because a deletion does not wait for a broker that lags or is cut off.
//
// While the metadata store is away, the topic counts as existing. Many programs create their topics at each start, and
// must be able to start then.
func (b *Broker) DropIfDeleted(ctx context.Context, name string) *errcode.Error {
	t := b.topics.lookup([]byte(name))
	if t == nil || !b.InCluster() || b.Peers().IsMetadataAway() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, metadataTimeout)
	defer cancel()
	store, err := b.Metadata(ctx)
	if err == nil {
		_, err = b.metadata.reread(ctx, store, t)
	}
	if errors.Is(err, catalog.ErrUnknown) {
		err = b.applyStored(ctx, name)
	}
	if err != nil && !b.Peers().IsMetadataAway() {
		return errcode.From(err, errcode.MetadataUnavailable)
	}
	return nil
}

// fromElsewhere returns a topic that another broker has created. If there is none yet, it returns nil after a short
// pause.
func (b *Broker) fromElsewhere(ctx context.Context, name string) (*Topic, error) {
	if err := b.applyStored(ctx, name); err != nil {
		return nil, err
	}
	if t := b.topics.lookup([]byte(name)); t != nil {
		return t, nil
	}
	pause := time.NewTimer(elsewherePause)
	defer pause.Stop()
	select {
	case <-pause.C:
		return nil, nil
	case <-ctx.Done():
		return nil, errcode.New(errcode.MetadataUnavailable, "topic "+name+" is being created by another broker, which does not complete it", "try again")
	}
}

// elsewherePause is the pause between two looks at a topic that another broker creates.
const elsewherePause = 20 * time.Millisecond
