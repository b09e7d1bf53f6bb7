package broker

import (
	"context"
	"errors"
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker/tiercatalog"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/replication"
)

// This file keeps the uploaded records when an unclean election accepts the only copy of a partition.

// giveUpOnlyCopy puts the only replica of a tiered partition in doubt while its broker is dead, so that an empty directory
// can replace it. The alternative, a deletion of the topic, would also delete the uploaded records.
func (op *opener) giveUpOnlyCopy(ctx context.Context, t *Topic, id int, dryRun bool) (e Election, _ error) {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	a, _ := t.Assignment(id)
	end, err := op.uploadedEnd(ctx, t, id)
	if err != nil {
		return e, errcode.From(err, errcode.StorageUnavailable)
	}
	store, err := op.metadata.connect(ctx)
	if err != nil {
		return e, err
	}
	live, _, err := catalog.LiveBrokers(ctx, store)
	if err != nil {
		return e, err
	}
	if a.IsReplicated() || slices.ContainsFunc(live, func(b catalog.LiveBroker) bool { return b.ID == a.Leader }) {
		return e, replication.ErrSingleReplica
	}
	e = Election{Leader: a.Leader, Epoch: a.Epoch + 1, End: end, Certain: end}
	if dryRun {
		return e, nil
	}
	change := catalog.PartChange{ID: catalog.PartID{TopicID: t.Meta.ID, Partition: id}, Next: a.Withdrawn(a.Leader)}
	return e, catalog.ChangeParts(ctx, store, []catalog.PartChange{change})
}

// uploadedEnd returns 0 unless the topic is tiered.
func (op *opener) uploadedEnd(ctx context.Context, t *Topic, id int) (record.Offset, error) {
	ctx, cancel := context.WithTimeout(ctx, tiercatalog.Patience)
	defer cancel()
	m, err := commitlog.UncleanClaim{Bucket: op.common.Bucket, Set: tierSettings(t), Partition: partition.ID(id)}.Preview(ctx)
	if m == nil {
		return 0, err
	}
	return m.End, nil
}

// matchBucket makes a log that is not served begin after the uploaded records, unless it continues them.
func (op *opener) matchBucket(ctx context.Context, t *Topic, id int, l commitlog.Log) error {
	files, hasFiles := l.(commitlog.ReplicaLog)
	if !hasFiles {
		return nil
	}
	short, cancel := context.WithTimeout(ctx, tiercatalog.Patience)
	defer cancel()
	a, _ := t.Assignment(id)
	claim := commitlog.UncleanClaim{Bucket: op.common.Bucket, Set: tierSettings(t), Partition: partition.ID(id), Epoch: a.Epoch + 1}
	end, continues, err := claim.Store(short, files)
	switch {
	case errors.Is(err, tiercatalog.ErrLost): // a takeover compares them
		return nil
	case err != nil, continues:
		return err
	}
	return files.Restart(ctx, end)
}
