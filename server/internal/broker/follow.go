package broker

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/backoff"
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
	for ctx.Err() == nil {
		if err := b.followOnce(ctx); err != nil && ctx.Err() == nil {
			b.log.Debug("changes of topics are read again", "err", err)
		}
		_ = backoff.Sleep(ctx, reconcilePause) // the loop checks ctx
	}
	return nil
}

// followOnce follows the metadata until the plugin ends or has no more of the changes.
func (b *Broker) followOnce(ctx context.Context) error {
	store, err := b.Metadata(ctx)
	if err != nil {
		return err
	}
	topics, err := catalog.Watch(ctx, store)
	if err != nil {
		return err
	}
	defer func() { _ = topics.Close() }()
	if err := b.reconcile(ctx); err != nil {
		return err
	}
	for {
		events, err := topics.Next(ctx)
		if err != nil {
			return err
		}
		for _, name := range b.changedElsewhere(events) {
			if err := b.apply1(ctx, name); err != nil {
				b.log.Warn("a change of a topic is not applied yet; will retry", "topic", name, "err", err)
				b.requestReconcile()
			}
		}
	}
}

// changedElsewhere returns the topics whose changes are not applied here yet.
func (b *Broker) changedElsewhere(events []metadata.Event) (names []string) {
	for _, e := range events {
		name, ok := strings.CutPrefix(e.Key, catalog.TopicsPrefix)
		if !ok {
			continue
		}
		if t := b.lookup([]byte(name)); !e.Deleted && t != nil && t.Meta.Version >= e.Version {
			continue
		}
		names = append(names, name)
	}
	return names
}

// apply1 makes the served topic of a name equal to its metadata.
func (b *Broker) apply1(ctx context.Context, name string) error {
	return b.change(ctx, func(ctx context.Context) error {
		store, err := b.Metadata(ctx)
		if err != nil {
			return err
		}
		t := b.lookup([]byte(name))
		meta, err := b.topicMeta(ctx, store, name)
		gone := errors.Is(err, catalog.ErrUnknown)
		if err != nil && !gone {
			return err
		}
		replaced := t != nil && t.Meta.ID != meta.ID
		if replaced {
			b.dropLocked(t)
			defer b.forget(t)
		}
		if gone || replaced { // there may also be files of a topic that was never served, because its creation has failed
			graves, err := catalog.Tombstones(ctx, store)
			if err != nil {
				return err
			}
			b.buryLocked(ctx, store, graves)
		}
		if !gone && meta.State == catalog.Live { // otherwise its maker completes it
			b.serveAllLocked(ctx, store, []catalog.Topic{meta})
		}
		return nil
	})
}

// fromElsewhere returns a topic that another broker has created. If there is none yet, it returns nil after a short
// pause.
func (b *Broker) fromElsewhere(ctx context.Context, name string) (*Topic, error) {
	if err := b.apply1(ctx, name); err != nil {
		return nil, err
	}
	if t := b.lookup([]byte(name)); t != nil {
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
