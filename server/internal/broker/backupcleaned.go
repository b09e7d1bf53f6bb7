package broker

import (
	"context"
	"errors"
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/logio"
	"github.com/trunkline-mq/trunkline/internal/request"
	"github.com/trunkline-mq/trunkline/internal/request/backup"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
)

// hasHoles reports whether records may have left the middle of a log. In a queue, its groups have that information too.
func (t *Topic) hasHoles(id partition.ID) bool {
	p := t.at(int(id))
	if set := p.Removed(); set != nil && !t.Meta.IsQueue() {
		end := p.HighWatermark()
		first := min(set.Next(p.Log().LogStart()), end)
		return t.Set.UsesCompaction || set.Live(first, end) < int64(end-first)
	}
	return t.Set.UsesCompaction
}

func (b *Broker) backedUp(ctx context.Context, topicID string, id partition.ID) (*Topic, *commitlog.Partition, *errcode.Error) {
	t := b.ByID(topicID)
	if t == nil || b.Lookup([]byte(t.Meta.Name)) == nil {
		return nil, nil, errcode.New(errcode.UnknownTopic, fmt.Sprintf("no topic has the id %q", request.Clip(topicID)), "BACKUP TOPICS lists them")
	}
	p, fault := t.present(ctx, id)
	return t, p, fault
}

// BackupLog describes a log that the cleaner may change.
func (b *Broker) BackupLog(ctx context.Context, topicID string, id partition.ID) (l backup.CleanedLog, _ *errcode.Error) {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	t, p, fault := b.backedUp(ctx, topicID, id)
	if fault != nil {
		return l, fault
	}
	var err error
	var removed backup.Ranges
	if set := p.Removed(); set != nil { // before the end, which then includes the records that have caused the removals
		removed = backup.Missing(set, p.Log().LogStart(), p.HighWatermark())
	}
	if t.Set.UsesCompaction {
		l, err = b.askProgress(ctx, t, p)
	}
	if err == nil {
		l.Log, err = t.backupLog(ctx, id)
	}
	if err == nil && t.Set.IsExact() { // after the end, so that all records have their arrivals
		var noted backup.CleanedLog
		noted, err = b.askProgress(ctx, t, p)
		l.TTLsFrom = min(noted.TTLsFrom, l.End)
		l.Arrivals = noted.Arrivals
	}
	if err != nil {
		return l, errcode.From(err, errcode.StorageUnavailable)
	}
	l.Removed = removed
	l.Bytes = p.Log().Stats().Bytes
	return l, nil
}

// askProgress calls leaderProgress at the leader.
func (b *Broker) askProgress(ctx context.Context, t *Topic, p *commitlog.Partition) (l backup.CleanedLog, _ error) {
	if !p.IsRemote() {
		return b.leaderProgress(t.Meta.Name, p.Name.ID)
	}
	leader, _ := t.Leader(int(p.Name.ID))
	return callProgress.Ask(ctx, b.opt.Cluster, leader, partitionArgs{Topic: t.Meta.Name, Partition: p.Name.ID})
}

// leaderProgress returns what only the leader knows about a log.
func (b *Broker) leaderProgress(topic string, id partition.ID) (l backup.CleanedLog, _ error) {
	t := b.Lookup([]byte(topic))
	if t == nil {
		return l, request.UnknownTopic(topic)
	}
	p, fault := t.Partition(id)
	if fault != nil {
		return l, fault
	}
	return p.DescribeForBackup(t.Set.UsesCompaction)
}

// backupReadBytes is the size after which BackupRead adds no further batch.
const backupReadBytes = 2 << 20

// BackupRead returns committed batches, from the one that contains an offset on. Unlike FETCH, it includes removed
// messages. Otherwise a message that is replaced during a backup would be missing, together with its successor.
func (b *Broker) BackupRead(ctx context.Context, topicID string, id partition.ID, from record.Offset) (all backup.Batches, _ *errcode.Error) {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	_, p, fault := b.backedUp(ctx, topicID, id)
	if fault != nil {
		return nil, fault
	}
	for end := p.HighWatermark(); from < end; {
		r, err := p.Records(ctx, from)
		for err == nil && len(all) < backupReadBytes {
			var batch record.Batch
			if batch, err = r.Next(ctx, end); err == nil {
				all = append(all, batch...)
			}
		}
		if r != nil {
			r.Idle()
		}
		if len(all) > 0 || errors.Is(err, logio.ErrEnd) { // the next call meets the error again
			break
		} else if !errors.Is(err, logio.ErrMoved) || ctx.Err() != nil {
			return nil, cursor.ReadFailed(p, err)
		}
	}
	return all, nil
}
