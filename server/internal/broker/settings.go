package broker

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker/tiercatalog"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/compact"
	"github.com/trunkline-mq/trunkline/server/internal/log/limits"
	"github.com/trunkline-mq/trunkline/server/internal/transform"
)

// fits returns an error for settings that the topic's store does not support.
func fits(d storage.Description, s setting.Topic) *errcode.Error {
	switch {
	case s.IsCompacted() && !d.Compacts:
		return errcode.New(errcode.BadSetting, fmt.Sprintf("the store %s does not support compaction", d.Name), "leave cleanup out, or choose storage=filelog")
	case s.Tier.IsOn && !tiercatalog.CanTier(d):
		return errcode.New(errcode.BadSetting, fmt.Sprintf("a topic on the store %s cannot be tiered", d.Name), "leave tier out, or choose storage=filelog")
	case d.Pinned && s.RetentionBytes < 0:
		return errcode.New(errcode.BadSetting, fmt.Sprintf("a topic on the store %s needs retention.bytes, because memory is limited", d.Name),
			"say how much each partition may keep, such as retention.bytes=64MiB")
	case d.Streams && s.Sync != setting.SyncBatch:
		return errcode.New(errcode.BadSetting,
			fmt.Sprintf("the store %[2]s does not support sync=%[1]s, because it always stores records before it acknowledges them", s.Sync, d.Name),
			"leave sync out, or choose sync=batch")
	}
	return cmp.Or(s.CheckTier(), s.CheckCleanup())
}

// queueSegmentMin is the least size to which its limit reduces the segments of a queue. One open job keeps all later ones.
const queueSegmentMin = 4 << 20

func logSettings(t *Topic) logdir.Settings {
	s := t.Set
	if retentionBytes(t) != s.RetentionBytes {
		s.SegmentBytes = min(s.SegmentBytes, max(s.RetentionBytes/8, queueSegmentMin))
		s.RetentionBytes = -1
	}
	if t.diskBytes > 0 && (s.IsExact() || s.IsCompacted()) {
		s.SegmentBytes = min(s.SegmentBytes, compact.SegmentBytesMax(t.diskBytes))
	}
	modes := map[setting.SyncMode]logdir.SyncMode{
		setting.SyncBatch: logdir.SyncBatch, setting.SyncInterval: logdir.SyncInterval, setting.SyncNever: logdir.SyncNever,
	}
	all := logdir.Settings{
		SegmentBytes: s.SegmentBytes, SegmentTime: s.SegmentTime, Sync: logdir.Sync{Mode: modes[s.Sync], Interval: s.SyncEvery},
		Retention: &logdir.Retention{Time: t.Set.StoreAge(), Bytes: s.RetentionBytes},
	}
	if s.Tier.IsOn {
		return tiercatalog.LogSettings(s.Tier, t.diskBytes, all)
	}
	if s.Mirror != "" { // the copy follows the log start of its source
		all = all.Bounded()
		all.Retention = nil
	}
	return all
}

func partitionSettings(t *Topic) commitlog.Settings {
	s := &t.Set
	return commitlog.Settings{
		MessageBytes: t.MessageBytes(), AppendTime: s.AppendTime, KeyRequired: s.IsCompacted(), RecordsSubjects: t.IsRecording(),
		Imports: t.Meta.Bridging.Imports(), Transactions: t.UsesTransactions(), IsRestoring: s.Restoring, ReadOnly: s.ReadOnly,
		SegmentBytes: logSettings(t).Bounded().SegmentBytes, DuplicateWindow: s.DuplicateWindow,
		Limits: limits.RulesOf(s, t.Meta.Partitions), HasStoredRemovals: s.Stream.Exact == setting.Exact, TTLsFrom: t.Meta.TTLsFrom,
		IsForced: t.Meta.Mirror.IsReadOnly() && t.Meta.Mirror.Forced, UsesCompaction: s.UsesCompaction,
		Tier: tiercatalog.SettingsOf(&t.Meta, s), Transform: t.Transform, HasRepublish: s.Stream.Config.Republish.Destination != "",
	}
}

// deriveSettings sets the fields that the metadata stores outside of the settings.
func deriveSettings(set *setting.Topic, meta *catalog.Topic) {
	set.Stream = setting.ParseStream(meta.Stream)
	set.ReadOnly = meta.Mirror.ReadOnly()
}

// compileTransform returns the subject transform of a stream, or nil.
func compileTransform(set *setting.Topic) *transform.Transform {
	config := set.Stream.Config.Transform
	if config.Destination == "" {
		return nil
	}
	compiled, _ := transform.New(config.Source, config.Destination) // it was checked before it was stored
	return compiled
}

// applyTo applies the settings of t to one of its partitions.
func (t *Topic) applyTo(p *commitlog.Partition) error {
	if p.IsReplicated() { // the replication has altered its log
		p.Alter(partitionSettings(t))
		return nil
	}
	// An acknowledgement may say "disk" only while the log syncs each group. So the log starts to do this before
	// the partition's settings change, and stops only afterwards.
	if t.Set.Sync != setting.SyncBatch {
		p.Alter(partitionSettings(t))
	}
	err := p.Log().Alter(logSettings(t))
	p.Alter(partitionSettings(t))
	if err != nil {
		return fmt.Errorf("alter %s: %w", p.Name, err)
	}
	return nil
}

// settingsError joins the errors of applying stored settings. It returns nil if all are nil.
func settingsError(errs ...error) error {
	if err := errors.Join(errs...); err != nil {
		return errcode.Wrap(errcode.StorageUnavailable, err, "the settings are written, but not every partition could be synced",
			"see the server's log")
	}
	return nil
}
