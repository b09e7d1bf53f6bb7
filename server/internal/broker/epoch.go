package broker

import (
	"context"
	"errors"
	"fmt"
	"slices"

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
func (ts *topicStore) advanceEpoch(ctx context.Context, name storage.Partition) (record.Epoch, error) {
	if ts.peers.inCluster() {
		epochs, err := ts.advanceParts(ctx, name.TopicID, []int{int(name.ID)})
		if err != nil {
			return 0, err
		}
		return epochs[name.ID], nil
	}
	meta, err := ts.advance(ctx, name, func(epochs []record.Epoch) []record.Epoch {
		epochs[name.ID]++
		return epochs
	})
	if err != nil {
		return 0, err
	}
	return meta.Epochs[name.ID], nil
}

// advanceParts gives partitions new leader epochs in a cluster, and returns the epochs of all partitions of the topic.
func (ts *topicStore) advanceParts(ctx context.Context, topicID string, ids []int) ([]record.Epoch, error) {
	store, err := ts.connect(ctx)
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
func (ts *topicStore) advance(ctx context.Context, name storage.Partition, change func([]record.Epoch) []record.Epoch) (catalog.Topic, error) {
	store, err := ts.connect(ctx)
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

// firstEpochs are new leader epochs for a topic that acknowledges records before they are on disk. After a start, some
// of these records may be lost. The new epoch distinguishes new records from lost ones with the same offsets. One
// transaction sets the epochs of all partitions.
type firstEpochs struct {
	turn  chan struct{} // one slot, for the caller that reads or changes epochs
	epoch []record.Epoch
}

// firstEpoch returns the new epoch of a partition. The first call stores those of the whole topic.
func (ts *topicStore) firstEpoch(ctx context.Context, t *Topic, id int) (record.Epoch, error) {
	f := &t.state.first
	select {
	case f.turn <- struct{}{}:
	case <-ctx.Done():
		return 0, context.Cause(ctx)
	}
	defer func() { <-f.turn }()
	if f.epoch == nil && ts.peers.inCluster() {
		var own []int
		for i := range t.partitions {
			if ts.peers.isSole(&t.Meta, i) {
				own = append(own, i)
			}
		}
		epochs, err := ts.advanceParts(ctx, t.Meta.ID, own)
		if err != nil {
			return 0, err
		}
		f.epoch = epochs
	}
	if f.epoch == nil {
		meta, err := ts.advance(ctx, t.name(id), nextEpochs)
		if err != nil {
			return 0, err
		}
		f.epoch = meta.Epochs
	}
	return f.epoch[id], nil
}
