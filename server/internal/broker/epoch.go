package broker

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

func nextEpochs(epochs []record.Epoch) []record.Epoch {
	next := make([]record.Epoch, len(epochs))
	for i, e := range epochs {
		next[i] = e + 1
	}
	return next
}

// advanceTries is how often an epoch is written if the topic changes at the same time.
const advanceTries = 5

// advanceEpoch gives one partition of a served topic a new leader epoch.
func (b *Broker) advanceEpoch(ctx context.Context, name storage.Partition) (record.Epoch, error) {
	if b.opt.Cluster != nil {
		epochs, err := b.advanceParts(ctx, name.TopicID, []int{int(name.ID)})
		if err != nil {
			return 0, err
		}
		return epochs[name.ID], nil
	}
	meta, err := b.advance(ctx, name, func(epochs []record.Epoch) []record.Epoch {
		epochs[name.ID]++
		return epochs
	})
	if err != nil {
		return 0, err
	}
	return meta.Epochs[name.ID], nil
}

// advanceParts gives partitions new leader epochs in a cluster, and returns the epochs of all partitions of the topic.
func (b *Broker) advanceParts(ctx context.Context, topicID string, ids []int) ([]record.Epoch, error) {
	store, err := b.Metadata(ctx)
	if err != nil {
		return nil, err
	}
	epochs, err := catalog.AdvanceEpochs(ctx, store, topicID, ids)
	if err == nil && slices.Max(ids) >= len(epochs) {
		err = catalog.ErrUnknown
	}
	return epochs, err
}

// advance changes the leader epochs of a partition's topic. It does not wait for a running change of topics, because
// that change may be waiting for the plugin that is being attached. If the metadata changes at the same time, the
// transaction fails and is repeated.
func (b *Broker) advance(ctx context.Context, name storage.Partition, change func([]record.Epoch) []record.Epoch) (catalog.Topic, error) {
	store, err := b.Metadata(ctx)
	if err != nil {
		return catalog.Topic{}, err
	}
	for range advanceTries {
		var meta catalog.Topic
		if meta, err = catalog.Get(ctx, store, name.Topic); err != nil {
			return meta, err
		}
		if meta.ID != name.TopicID || int(name.ID) >= len(meta.Epochs) {
			return meta, catalog.ErrUnknown
		}
		meta.Epochs = change(meta.Epochs)
		if err = catalog.Update(ctx, store, &meta); err == nil {
			return meta, nil
		}
		if !errors.Is(err, catalog.ErrUnknown) {
			return meta, err
		}
	}
	return catalog.Topic{}, fmt.Errorf("give %s a new epoch: %w", name, err)
}

// advanceEpochs handles partitions that may have lost records. It opens them again under a new leader epoch, so that
// new records can be distinguished from lost ones with the same offsets. If that fails, the partition is offline.
func (b *Broker) advanceEpochs(ctx context.Context, store metadata.Store, t *Topic, dirty []int) error {
	t.Meta.Epochs = append([]record.Epoch(nil), t.Meta.Epochs...)
	for _, i := range dirty {
		t.Meta.Epochs[i]++
		p := t.partitions[i]
		t.partitions[i] = nil
		p.Close(errShuttingDown)
		if err := p.Log().Close(ctx); err != nil {
			b.markOffline(t, i, fmt.Errorf("close %s to open it under a new epoch: %w", p.Name, err))
		}
	}
	var err error
	if b.opt.Cluster != nil {
		t.Meta.Epochs, err = b.advanceParts(ctx, t.Meta.ID, dirty)
	} else {
		err = catalog.Update(ctx, store, &t.Meta)
	}
	if err != nil {
		return fmt.Errorf("write new epochs of %s: %w", t.Meta.Name, err)
	}
	for _, i := range dirty {
		if t.faults[i] != nil {
			continue
		}
		if _, err := b.openPartition(ctx, t, i); err != nil {
			b.markOffline(t, i, err)
		}
	}
	return nil
}

// firstEpochs are new leader epochs for a topic that acknowledges records before they are on disk. After a start, some
// of these records may be lost. The new epoch distinguishes new records from lost ones with the same offsets. One
// transaction sets the epochs of all partitions.
type firstEpochs struct {
	turn  chan struct{} // one slot, for the caller that reads or changes epochs
	epoch []record.Epoch
}

// firstEpoch returns the new epoch of a partition. The first call stores those of the whole topic.
func (b *Broker) firstEpoch(ctx context.Context, t *Topic, id int) (record.Epoch, error) {
	f := &t.state.first
	select {
	case f.turn <- struct{}{}:
	case <-ctx.Done():
		return 0, context.Cause(ctx)
	}
	defer func() { <-f.turn }()
	if f.epoch == nil && b.opt.Cluster != nil {
		var own []int
		for i := range t.partitions {
			if b.isSole(&t.Meta, i) {
				own = append(own, i)
			}
		}
		epochs, err := b.advanceParts(ctx, t.Meta.ID, own)
		if err != nil {
			return 0, err
		}
		f.epoch = epochs
	}
	if f.epoch == nil {
		meta, err := b.advance(ctx, t.name(id), nextEpochs)
		if err != nil {
			return 0, err
		}
		f.epoch = meta.Epochs
	}
	return f.epoch[id], nil
}
