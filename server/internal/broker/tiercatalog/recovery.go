package tiercatalog

import (
	"context"
	"errors"
	"fmt"

	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// This file keeps the uploaded records when an unclean election accepts the only copy of a partition, or its log is lost.

// UploadedEnd returns 0 unless the topic is tiered.
func (tg *Tiering) UploadedEnd(ctx context.Context, t *Served, id int) (record.Offset, error) {
	ctx, cancel := context.WithTimeout(ctx, Patience)
	defer cancel()
	m, err := commitlog.UncleanClaim{Bucket: tg.bucket, Set: SettingsOf(t.Meta, t.Set), Partition: partition.ID(id)}.Preview(ctx)
	if m == nil {
		return 0, err
	}
	return m.End, nil
}

// MatchBucket makes a log that is not served begin after the uploaded records, unless it continues them.
func (tg *Tiering) MatchBucket(ctx context.Context, t *Served, id int, l commitlog.Log) error {
	files, hasFiles := l.(commitlog.ReplicaLog)
	if !hasFiles {
		return nil
	}
	short, cancel := context.WithTimeout(ctx, Patience)
	defer cancel()
	a, _ := t.Assignment(id)
	claim := commitlog.UncleanClaim{Bucket: tg.bucket, Set: SettingsOf(t.Meta, t.Set), Partition: partition.ID(id), Epoch: a.Epoch + 1}
	end, continues, err := claim.Store(short, files)
	switch {
	case errors.Is(err, ErrLost): // a takeover compares them
		return nil
	case err != nil, continues:
		return err
	}
	return files.Restart(ctx, end)
}

// errEndUnknown is the cause of an error about a lost log whose replacement waits for the bucket.
var errEndUnknown = errors.New("it has no local records, and the end of its uploaded records is unknown")

// EndOfLost returns the offset at which an attached partition continues without its log.
func (tg *Tiering) EndOfLost(ctx context.Context, t *Served, id int) (record.Offset, error) {
	end, err := tg.UploadedEnd(ctx, t, id)
	if err != nil {
		return 0, fmt.Errorf("%w: %w", errEndUnknown, err)
	}
	return end, nil
}

// ContinueLost moves the replacement of a lost log to the uploaded end before it is served, because groups return to the
// end with which a log is opened. Every open calls it, since a crash can follow the creation of the empty log.
func (tg *Tiering) ContinueLost(ctx context.Context, t *Served, id int, l commitlog.Log) error {
	files, hasFiles := l.(commitlog.ReplicaLog)
	if !hasFiles || !t.IsAttached() || l.End() > 0 {
		return nil
	}
	epoch := files.Epoch()
	if epoch == 0 { // a stored loss would have raised it
		return nil
	}
	end, err := tg.EndOfLost(ctx, t, id)
	if err != nil {
		return err
	}
	if err := files.Restart(ctx, end); err != nil {
		return err
	}
	return files.BeginEpoch(ctx, epoch)
}
