package broker

import (
	"context"
	"fmt"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// prepareAdoption sets id, partition count, epochs and the use of transactions from the directories below adopt.
func (b *Broker) prepareAdoption(ctx context.Context, from pluginpool.Logs, meta *catalog.Topic, partitions int32) error {
	found, err := from.Adoptable(ctx, meta.Name)
	if err != nil {
		return errcode.Wrap(errcode.BadSetting, err, fmt.Sprintf("topic %s cannot be adopted: %v", meta.Name, err),
			"put its directories, "+meta.Name+"-0 and so on, under adopt in the data directory")
	}
	if partitions != 0 && partitions != found.Partitions {
		return errcode.New(errcode.BadSetting, fmt.Sprintf("partitions=%d, but %d directories are to be adopted", partitions, found.Partitions),
			"leave partitions out")
	}
	meta.Partitions = found.Partitions
	if found.TopicID != "" {
		meta.ID = found.TopicID
	}
	meta.Epochs = make([]record.Epoch, found.Partitions)
	for i, e := range found.Epochs {
		meta.Epochs[i] = e + 1 // e is -1 if the epoch is unknown; new records always get a new one
	}
	meta.Transactions = found.Transactions
	return nil
}

// adopts reports whether this broker has begun to adopt a topic, and has not finished.
func (b *Broker) adopts(meta *catalog.Topic) bool {
	return meta.State == catalog.Creating && meta.Adopt && (meta.Creator == nil || !b.InCluster() || meta.Creator.Broker == b.ID())
}

// continueAdoptionLocked completes an adoption for a request to create its topic, which may be one to adopt it again.
func (b *Broker) continueAdoptionLocked(ctx context.Context, store metadata.Store, half catalog.Topic, again bool) (*Topic, error) {
	t, err := b.serveLocked(ctx, store, half)
	switch {
	case err != nil:
		return nil, errcode.Wrap(errcode.StorageUnavailable, err, fmt.Sprintf("the adoption of topic %s is incomplete: %v", half.Name, err),
			"correct that and adopt it again; TOPIC DELETE gives up, and deletes the directories that have left adopt")
	case !again:
		return t, errExists(half.Name)
	}
	return t, nil
}

// giveUpAdoptionLocked deletes a topic whose adoption is incomplete. It reports whether there was one.
func (b *Broker) giveUpAdoptionLocked(ctx context.Context, name string) bool {
	store, err := b.Metadata(ctx)
	if err != nil {
		return false
	}
	half, err := b.metadata.read(ctx, store, name)
	return err == nil && b.adopts(&half) && b.removeHalfMade(ctx, store, half)
}
