package broker

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/internal/request/bridging"
	"github.com/trunkline-mq/trunkline/internal/setting"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/compact"
	"github.com/trunkline-mq/trunkline/server/internal/log/view"
)

// fits returns an error for settings that the topic's store does not support.
func fits(d storage.Description, s setting.Topic) *errcode.Error {
	switch {
	case s.IsCompacted() && !d.Compacts:
		return errcode.New(errcode.BadSetting, fmt.Sprintf("the store %s does not support compaction", d.Name), "leave cleanup out, or choose storage=filelog")
	case d.Pinned && s.RetentionBytes < 0:
		return errcode.New(errcode.BadSetting, fmt.Sprintf("a topic on the store %s needs retention.bytes, because memory is limited", d.Name),
			"say how much each partition may keep, such as retention.bytes=64MiB")
	case d.Streams && s.Sync != setting.SyncBatch:
		return errcode.New(errcode.BadSetting, fmt.Sprintf("the store %[2]s does not support sync=%[1]s, because it always stores records before it acknowledges them", s.Sync, d.Name),
			"leave sync out, or choose sync=batch")
	}
	return s.CheckCleanup()
}

// queueSegmentMin is the least size to which its limit reduces the segments of a queue. One open job keeps all later ones.
const queueSegmentMin = 4 << 20

func logSettings(t *Topic) logdir.Settings {
	s := t.Set
	if retentionBytes(t) != s.RetentionBytes {
		s.SegmentBytes, s.RetentionBytes = min(s.SegmentBytes, max(s.RetentionBytes/8, queueSegmentMin)), -1
	}
	if t.diskBytes > 0 && (s.IsExact() || s.IsCompacted()) {
		s.SegmentBytes = min(s.SegmentBytes, compact.SegmentBytesMax(t.diskBytes))
	}
	modes := map[setting.SyncMode]logdir.SyncMode{
		setting.SyncBatch: logdir.SyncBatch, setting.SyncInterval: logdir.SyncInterval, setting.SyncNever: logdir.SyncNever,
	}
	return logdir.Settings{
		SegmentBytes: s.SegmentBytes, SegmentTime: s.SegmentTime, Sync: logdir.Sync{Mode: modes[s.Sync], Interval: s.SyncEvery},
		Retention: &logdir.Retention{Time: t.Set.StoreAge(), Bytes: s.RetentionBytes},
	}
}

func partitionSettings(t *Topic) commitlog.Settings {
	s := &t.Set
	return commitlog.Settings{
		MessageBytes: s.MessageBytes, AppendTime: s.AppendTime, KeyRequired: s.IsCompacted(), RecordsSubjects: t.IsRecording(),
		Imports:      t.Meta.Bridging.Imports(),
		SegmentBytes: logSettings(t).Bounded().SegmentBytes, DuplicateWindow: s.DuplicateWindow,
		Limits: view.RulesOf(s, t.Meta.Partitions), HasStoredRemovals: s.Stream.Exact == setting.Exact, TTLsFrom: t.Meta.TTLsFrom,
	}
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

// Trim deletes a partition's records below off, which must not be above the high watermark. See
// commitlog.Partition.Trim.
func (b *Broker) Trim(ctx context.Context, p *commitlog.Partition, off record.Offset) (record.Offset, error) {
	if end := p.HighWatermark(); off > end {
		return 0, errcode.New(errcode.OffsetOutOfRange, fmt.Sprintf("%s ends at %d, before %d", p.Address(), end, off), "trim to @latest at most")
	}
	// If the client disconnects, the call must complete anyway, because an unanswered call ends the plugin.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), changeTimeout)
	defer cancel()
	start, err := p.Trim(ctx, off)
	if err != nil && p.IsReplicated() {
		what := fmt.Sprintf("the trim of %s is not confirmed: %s", p.Address(), errcode.From(err, errcode.StorageUnknown).What)
		return 0, errcode.Wrap(errcode.StorageUnknown, err, what, "the records may be deleted or not; try again")
	}
	if err != nil {
		return 0, errcode.Wrap(errcode.StorageUnavailable, err, fmt.Sprintf("%s could not be trimmed", p.Address()), "see the server's log, then try again")
	}
	return start, nil
}

// Alteration describes a change of a topic.
type Alteration struct {
	// Settings changes the settings in place, or returns why it cannot. nil: no change.
	Settings    func(s *setting.Topic) *errcode.Error
	seal        group.Seal // ignored if the topic has another key
	Partitioner string     // empty: no change
	Partitions  int32      // 0: no change
	// AcceptReorder allows keys to move to other partitions, where their new records are not ordered with earlier ones.
	AcceptReorder bool
	Stream        json.RawMessage // replaces that of catalog.Topic; nil: no change
	DryRun        bool            // the change is only checked

	flow  *bridging.Change                // see StoreFlow; nil: no change
	marks func([]group.Mark) []group.Mark // see StoreMarks; nil: no change
}

// AlterTopic changes a topic. On return the change is durable and applies to all later publishes; pending publishes do
// not fail. A new plan is valid as soon as the metadata has it.
func (b *Broker) AlterTopic(ctx context.Context, name string, a Alteration) error {
	return b.alter(ctx, b.Lookup, name, a)
}

// AlterGroupsTopic is AlterTopic for GroupsTopic, which AlterTopic does not find.
func (b *Broker) AlterGroupsTopic(ctx context.Context, a Alteration) error {
	return b.alter(ctx, b.lookup, GroupsTopic, a)
}

func (b *Broker) alter(ctx context.Context, lookup func([]byte) *Topic, name string, a Alteration) error {
	err := b.change(ctx, func(ctx context.Context) error {
		for try := 1; ; try++ {
			err := b.alterLocked(ctx, lookup([]byte(name)), name, a)
			if !errors.Is(err, errOvertaken) || try == advanceTries {
				return err
			}
		}
	})
	if err == nil {
		b.settle(ctx, name)
	}
	return err
}

func (b *Broker) alterLocked(ctx context.Context, t *Topic, name string, a Alteration) error {
	if t == nil {
		return errcode.New(errcode.UnknownTopic, fmt.Sprintf("topic %s does not exist", name), "TOPIC LIST shows what does")
	}
	store, err := b.Metadata(ctx)
	if err != nil {
		return err
	}
	meta, err := b.fresh(ctx, store, t)
	if err != nil {
		return err
	}
	// First finish an earlier change that was interrupted.
	if t, err = b.catchUpLocked(ctx, store, t, meta); err != nil {
		return err
	}
	set, err := b.nextSettings(ctx, store, t, a)
	if err != nil {
		return err
	}
	stream := t.Meta.Stream
	if a.Stream != nil {
		stream = a.Stream
	}
	need := b.prepareLevel
	if a.DryRun {
		need = b.checkLevel
	}
	if err := admit(name, &set, stream, need); err != nil {
		return err
	}
	set.Stream = setting.ParseStream(stream) // a.Settings may have replaced all settings
	if err := cmp.Or(set.CheckStreamChange(&t.Set, a.Partitions > t.Meta.Partitions), b.prepareStream(set.Stream, max(a.Partitions, t.Meta.Partitions))); err != nil {
		return err
	}
	next, err := b.replan(ctx, t, a)
	if err != nil || a.DryRun {
		return err
	}
	if t.Meta.Grow != nil && next.Plan != t.Meta.Plan {
		return errcode.New(errcode.MetadataUnavailable, fmt.Sprintf("broker %d is adding partitions to topic %s", t.Meta.Creator.Broker, name), "try again")
	}
	if next.Partitions > t.Meta.Partitions {
		return b.growLocked(ctx, store, t, set, next)
	}
	flows, err := changedFlows(&meta, a.flow)
	if err != nil {
		return err
	}
	meta, err = b.rewrite(ctx, store, t, func(m *catalog.Topic) {
		m.Bridging.Flows = flows
		if m.Seal.Key == "" || m.Seal.Key == a.seal.Key {
			m.Seal.Key, m.Seal.From = a.seal.Key, a.seal.From
		}
		if a.marks != nil {
			m.Seal.Marks = a.marks(m.Seal.Marks)
		}
		if m.Settings, m.Plan = set.Text(), next.Plan; next.movesKeys {
			m.Reference = next.reference
		}
		m.Stream = stream
	})
	if err != nil {
		return err
	}
	_, err = b.replaceLocked(t, meta, set)
	return err
}

// nextSettings returns the topic's settings after the alteration a.
func (b *Broker) nextSettings(ctx context.Context, store metadata.Store, t *Topic, a Alteration) (setting.Topic, error) {
	set := t.Set
	if a.Settings == nil {
		return set, nil
	}
	if err := a.Settings(&set); err != nil {
		return set, err
	}
	d, err := b.describeStore(ctx, t.Meta.Store())
	if err != nil {
		return set, err
	}
	if err := fits(d, set); err != nil {
		return set, err
	}
	set.Replicas = cmp.Or(set.Replicas, t.Set.Replicas)
	if err := set.CheckChange(t.Meta.Name, &t.Set); err != nil {
		return set, err
	}
	if err := b.checkReplicaChange(ctx, store, d, t, &set); err != nil || set.Subjects == t.Set.Subjects {
		return set, err
	}
	return set, b.checkSubjects(t.Meta.Name, set)
}

// errOvertaken means that another broker has changed a topic since this one has read it.
var errOvertaken = errcode.New(errcode.MetadataUnavailable, "another broker changes the topic at the same time", "try again")

// rewrite changes a topic in the metadata. Leader epochs that were advanced concurrently are kept. It returns
// errOvertaken if the topic is not the one that t was made from.
func (b *Broker) rewrite(ctx context.Context, store metadata.Store, t *Topic, change func(m *catalog.Topic)) (catalog.Topic, error) {
	for try := 1; ; try++ {
		meta, err := b.fresh(ctx, store, t)
		if err != nil {
			return meta, err
		}
		if b.opt.Cluster != nil && meta.Version != t.Meta.Version {
			return meta, errOvertaken
		}
		change(&meta)
		err = catalog.Update(ctx, store, &meta)
		if err == nil {
			return meta, nil
		}
		if !errors.Is(err, catalog.ErrUnknown) || try == advanceTries {
			return meta, errcode.Wrap(errcode.MetadataUnavailable, err, fmt.Sprintf("topic %s could not be written to metadata%s", t.Meta.Name, because(err)),
				"look with TOPIC INFO, then try again")
		}
	}
}

// replaceLocked serves a topic with new metadata and settings. The caller has opened any new partitions.
func (b *Broker) replaceLocked(t *Topic, meta catalog.Topic, set setting.Topic) (*Topic, error) {
	next := *t
	set.Stream = setting.ParseStream(meta.Stream)
	next.Meta, next.Set, next.altered = meta, set, make(chan struct{})
	if meta.Plan != t.Meta.Plan || t.Plan.Plan() != meta.Plan {
		evaluator, err := partition.NewEvaluator(meta.Plan)
		if err != nil {
			return t, errcode.Wrap(errcode.PartitionerUnavailable, err, fmt.Sprintf("topic %s has a plan this version cannot run", meta.Name),
				"start a newer version")
		}
		next.Plan = evaluator
	}
	b.serveCalled(&next)
	errs := []error{b.replicate(&next)}
	b.mu.Lock()
	b.topics[meta.Name] = &next
	b.recordings.setLocked(meta.Name, set)
	if t.Set.Restoring && !set.Restoring { // for clients it is created now
		b.changeLog.addLocked(meta.Name)
	} else {
		b.changeLog.addLocked("")
	}
	b.mu.Unlock()
	before := t.state.newest.Swap(&next)
	close(before.altered)
	for p := range next.open() {
		errs = append(errs, next.applyTo(p))
	}
	return &next, settingsError(errs...)
}

// catchUpLocked applies changes in meta that t does not have yet, for example after a change with an unknown outcome.
// It also completes an interrupted addition of partitions. It returns the new version of the topic.
func (b *Broker) catchUpLocked(ctx context.Context, store metadata.Store, t *Topic, meta catalog.Topic) (*Topic, error) {
	if meta.Version != t.Meta.Version {
		set, fault := setting.Parse(meta.Settings)
		if fault != nil {
			return t, fault
		}
		wide, err := b.widen(ctx, t, meta, meta.Partitions)
		if err != nil {
			return t, err
		}
		if t, err = b.replaceLocked(wide, meta, set); err != nil {
			return t, err
		}
	}
	if meta.Grow == nil || !b.mayFinish(&meta) {
		return t, nil
	}
	return b.finishGrowthLocked(ctx, store, t, meta)
}
