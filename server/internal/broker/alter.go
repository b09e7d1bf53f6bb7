package broker

import (
	"context"
	"errors"
	"fmt"

	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/setting"
)

// fits returns an error for settings that the topic's store does not support.
func fits(d storage.Description, s setting.Topic) *errcode.Error {
	switch {
	case d.Pinned && s.RetentionBytes < 0:
		return errcode.New(errcode.BadSetting, fmt.Sprintf("a topic on the store %s needs retention.bytes, because memory is limited", d.Name),
			"say how much each partition may keep, such as retention.bytes=64MiB")
	case d.Streams && s.Sync != setting.SyncBatch:
		return errcode.New(errcode.BadSetting, fmt.Sprintf("the store %[2]s does not support sync=%[1]s, because it always stores records before it acknowledges them", s.Sync, d.Name),
			"leave sync out, or choose sync=batch")
	}
	return nil
}

// queueSegmentMin is the least size to which its limit reduces the segments of a queue. One open job keeps all later ones.
const queueSegmentMin = 4 << 20

func logSettings(t *Topic) logdir.Settings {
	s := t.Set
	if retentionBytes(t) != s.RetentionBytes {
		s.SegmentBytes, s.RetentionBytes = min(s.SegmentBytes, max(s.RetentionBytes/8, queueSegmentMin)), -1
	}
	modes := map[setting.SyncMode]logdir.SyncMode{
		setting.SyncBatch: logdir.SyncBatch, setting.SyncInterval: logdir.SyncInterval, setting.SyncNever: logdir.SyncNever,
	}
	return logdir.Settings{
		SegmentBytes: s.SegmentBytes, SegmentTime: s.SegmentTime, Sync: logdir.Sync{Mode: modes[s.Sync], Interval: s.SyncEvery},
		Retention: &logdir.Retention{Time: s.RetentionTime, Bytes: s.RetentionBytes},
	}
}

func partitionSettings(t *Topic) commitlog.Settings {
	s := &t.Set
	return commitlog.Settings{
		MessageBytes: s.MessageBytes, AppendTime: s.AppendTime, Synced: s.Sync == setting.SyncBatch,
		SegmentBytes: logSettings(t).Bounded().SegmentBytes, DuplicateWindow: s.DuplicateWindow,
	}
}

// apply applies the settings of t to its open partitions. Its error includes errs.
func (b *Broker) apply(t *Topic, errs ...error) error {
	set := logSettings(t)
	for p := range t.open() {
		if p.IsReplicated() { // the replication has altered its log
			p.Alter(partitionSettings(t))
			continue
		}
		// An acknowledgement may say "disk" only while the log syncs each group. So the log starts to do this before
		// the partition's settings change, and stops only afterwards.
		if t.Set.Sync != setting.SyncBatch {
			p.Alter(partitionSettings(t))
		}
		if err := p.Log().Alter(set); err != nil {
			errs = append(errs, fmt.Errorf("alter %s: %w", p.Name, err))
		}
		p.Alter(partitionSettings(t))
	}
	if err := errors.Join(errs...); err != nil {
		return errcode.Wrap(errcode.StorageUnavailable, err, "the settings are written, but not every partition could be synced",
			"see the server's log")
	}
	return nil
}

// Trim deletes a partition's records below off, which must not be above the high watermark. It returns the new log
// start.
func (b *Broker) Trim(ctx context.Context, p *commitlog.Partition, off record.Offset) (record.Offset, error) {
	if end := p.HighWatermark(); off > end {
		return 0, errcode.New(errcode.OffsetOutOfRange, fmt.Sprintf("%s ends at %d, before %d", p.Address(), end, off), "trim to @latest at most")
	}
	// If the client disconnects, the call must complete anyway, because an unanswered call ends the plugin.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), changeTimeout)
	defer cancel()
	start, err := p.Log().Trim(ctx, off)
	if err != nil {
		return 0, errcode.Wrap(errcode.StorageUnavailable, err, fmt.Sprintf("%s could not be trimmed", p.Address()), "see the server's log, then try again")
	}
	return start, nil
}
