package broker

import (
	"context"
	"errors"
	"fmt"

	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// isLogLost reports whether an error means that the files of a log are missing or unusable.
func isLogLost(err error) bool {
	return errors.Is(err, storage.ErrDataMissing) || errors.Is(err, storage.ErrQuarantined)
}

// errEndUnknown is the cause of an error about a lost log whose replacement waits for the bucket.
var errEndUnknown = errors.New("its log is lost, and the end of its uploaded records is unknown")

// replaceLost gives an attached partition an empty log after its uploaded records, and sets p.epoch. It leaves the log
// closed, because readers return to the end with which a log is opened.
func (lz *lazyOpener) replaceLost(ctx context.Context, e pluginpool.Engine, t *Topic, p *lazyPartition) error {
	end, err := lz.opener.uploadedEnd(ctx, t, int(p.name.ID))
	if err != nil {
		return fmt.Errorf("%w: %w", errEndUnknown, err)
	}
	epoch, err := lz.storeLoss(ctx, t, p.name, end) // first, because the new log hides the loss
	if err != nil {
		return err
	}
	p.epoch = epoch
	part, _, err := lz.opener.openAs(ctx, e, t, p.name, opening{replace: true, epoch: epoch, wait: reopenWait})
	if err != nil {
		return err
	}
	defer lz.opener.discard(part)
	if err := part.SyncTier(ctx); err != nil {
		return fmt.Errorf("%w: %w", errEndUnknown, err)
	}
	return nil
}

// storeLoss returns a new leader epoch for an only replica that has lost its records from end on. A cluster stores it as an
// unclean election, which the groups at all brokers follow.
func (lz *lazyOpener) storeLoss(ctx context.Context, t *Topic, name storage.Partition, end record.Offset) (record.Epoch, error) {
	ctx, cancel := context.WithTimeout(ctx, metadataTimeout)
	defer cancel()
	a, inCluster := t.Assignment(int(name.ID))
	if !inCluster {
		return lz.metadata.advanceEpoch(ctx, name)
	}
	store, err := lz.metadata.connect(ctx)
	if err != nil {
		return 0, err
	}
	a.Epoch++
	a.Unclean = a.Epoch
	a.UncleanEnd = end
	change := []catalog.PartChange{{ID: catalog.PartID{TopicID: name.TopicID, Partition: int(name.ID)}, Next: a}}
	if err := catalog.ChangeParts(ctx, store, change); err != nil {
		return 0, fmt.Errorf("store the loss of its log: %w", err)
	}
	t.state.replicas.Note(change[0].ID, change[0].Next)
	return a.Epoch, nil
}
