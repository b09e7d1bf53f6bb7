package broker

import (
	"context"
	"errors"
	"fmt"

	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// errEndUnknown is the cause of an error about a lost log whose replacement waits for the bucket.
var errEndUnknown = errors.New("it has no local records, and the end of its uploaded records is unknown")

// lacksLastCopy reports whether this broker has lost the last copy of a partition that has, or has had, other replicas.
func (t *Topic) lacksLastCopy(id partition.ID) bool {
	return t.state.replicas != nil && t.state.replicas.LacksLastCopy(catalog.PartID{TopicID: t.Meta.ID, Partition: int(id)})
}

// endOfLost returns the offset at which an attached partition continues without its log.
func (op *opener) endOfLost(ctx context.Context, t *Topic, name storage.Partition) (record.Offset, error) {
	end, err := op.uploadedEnd(ctx, t, int(name.ID))
	if err != nil {
		return 0, fmt.Errorf("%w: %w", errEndUnknown, err)
	}
	return end, nil
}

// continueLost moves the replacement of a lost log to the uploaded end before it is served, because groups return to the
// end with which a log is opened. Every open calls it, since a crash can follow the creation of the empty log.
func (op *opener) continueLost(ctx context.Context, t *Topic, name storage.Partition, l commitlog.Log) error {
	files, hasFiles := l.(commitlog.ReplicaLog)
	if !hasFiles || !t.IsAttached() || l.End() > 0 {
		return nil
	}
	epoch := files.Epoch()
	if epoch == 0 { // storeLoss would have raised it
		return nil
	}
	end, err := op.endOfLost(ctx, t, name)
	if err != nil {
		return err
	}
	if err := files.Restart(ctx, end); err != nil {
		return err
	}
	return files.BeginEpoch(ctx, epoch)
}

// storeLoss returns a new leader epoch for an only replica that has lost its log.
func (lz *lazyOpener) storeLoss(ctx context.Context, t *Topic, name storage.Partition) (record.Epoch, error) {
	end, err := lz.opener.endOfLost(ctx, t, name)
	if err != nil {
		return 0, err
	}
	return lz.metadata.storeTruncation(ctx, t, name, end)
}
