package broker

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker/keyplacement"
	"github.com/trunkline-mq/trunkline/server/internal/broker/tiercatalog"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

func errRestoring(name string) *errcode.Error {
	return errcode.New(errcode.StorageUnavailable, fmt.Sprintf("topic %s is being restored from a backup", name),
		"wait for trunkline restore, or run it again if it was interrupted; trunkline topic rm deletes the incomplete topic")
}

// Restores creates topics from a backup. Until End, Table.Lookup and Table.All hide such a topic. For replication,
// moves and deletion it is an ordinary one.
type Restores struct {
	topics         *Table
	peers          *Peers
	metadata       *topicStore
	plugins        *Plugins
	tiering        *tiercatalog.Tiering
	attachments    *tiercatalog.Attachments
	publishTimeout time.Duration
	changer        restoreChanger
}

// restoreChanger makes the changes of topics that Restores needs. A Broker is one.
type restoreChanger interface {
	alter(ctx context.Context, lookup func([]byte) *Topic, name string, a Alteration) error
	createLocked(ctx context.Context, name string, n NewTopic) (*Topic, error)
	ensure(ctx context.Context, name string, createLocked func(ctx context.Context) (*Topic, error)) (*Topic, error)
	ensureBeside(ctx context.Context, name string, patterns []string, partitions int32, createLocked func(ctx context.Context) (*Topic, error)) (*Topic, error)
}

// Check returns the reason why Begin would refuse a topic with these settings, as far as that is known
// without a change.
func (rs *Restores) Check(ctx context.Context, r *backup.RestoreTopic, set setting.Topic) error {
	if n := len(r.Logs); r.Origin == "" || n < 1 || n > partition.CountMax {
		return errcode.New(errcode.BadArgs, fmt.Sprintf("topic %s has no origin, or %d partitions", r.Name, n), "use trunkline restore")
	}
	if (r.TierID != "" || r.Attached) && !catalog.IsTierID(r.TierID) {
		return errcode.New(errcode.BadArgs, fmt.Sprintf("topic %s has no valid tier id", r.Name), "use trunkline restore")
	}
	if t := rs.topics.lookup([]byte(r.Name)); t != nil {
		return checkOrigin(t, r)
	}
	d, err := rs.plugins.describeStore(ctx, cmp.Or(r.Storage, catalog.DefaultStore))
	if err != nil {
		return err
	}
	if err := fits(d, set); err != nil {
		return err
	}
	set.Stream = setting.ParseStream(r.Stream)
	return rs.topics.checkSubjects(r.Name, set)
}

func checkOrigin(t *Topic, r *backup.RestoreTopic) error {
	switch {
	case t.served().Continues(r), t.Meta.Origin == r.Origin && (!t.Set.Restoring || int(t.Meta.Partitions) == len(r.Logs)):
		return nil
	case t.Set.Restoring:
		return errcode.New(errcode.TopicExists, fmt.Sprintf("topic %s is being restored from another backup or run", r.Name),
			"complete that restore, or delete the topic")
	case t.Meta.Tier.ID != "" && r.TierID != "" && t.Meta.Tier.ID != r.TierID && t.Meta.Origin == "":
		return errcode.New(errcode.TopicExists, fmt.Sprintf("topic %s exists, and the backup has another tiered topic of that name", r.Name),
			"choose other topics with --topic, or rename it: trunkline tier release, then topic rm, then tier takeover with --as")
	case t.IsAttached() && t.Meta.Tier.ID == r.TierID && t.Meta.ID != r.ID:
		return errcode.New(errcode.TopicExists, fmt.Sprintf("topic %s exists, and is read-only", r.Name),
			"to add the backup's groups to it, first run trunkline tier takeover "+errcode.Quote(r.Name))
	case t.Meta.Tier.ID != "" && !t.IsAttached():
		return errcode.New(errcode.TopicExists, fmt.Sprintf("topic %s exists, and a restore overwrites nothing", r.Name),
			"choose other topics with --topic, because deleting this topic would also delete its records in object storage")
	}
	return errcode.New(errcode.TopicExists, fmt.Sprintf("topic %s exists, and a restore overwrites nothing", r.Name),
		"choose other topics with --topic, or delete it, which loses its records that the backup lacks")
}

// restoreWriteBytes is the size of a group of records in the log.
const restoreWriteBytes = 1 << 20

// Begin creates a hidden topic for a backup unless an earlier call has done so, and returns its state.
func (rs *Restores) Begin(ctx context.Context, r *backup.RestoreTopic, set setting.Topic) (s backup.RestoreProgress, _ error) {
	if err := rs.Check(ctx, r, set); err != nil {
		return s, err
	}
	if r.Target != "" {
		if fault := rs.CheckTarget(r.Name, r.Target); fault != nil {
			return s, fault
		}
	}
	if t := rs.topics.lookup([]byte(r.Name)); t != nil && t.served().Continues(r) {
		return rs.attachments.BeginMerge(ctx, t.served(), r)
	}
	if r.Attached {
		return rs.attachments.BeginAttachment(ctx, r, set)
	}
	t, err := rs.changer.ensureBeside(ctx, r.Name, set.Patterns(), int32(len(r.Logs)), func(ctx context.Context) (*Topic, error) {
		return rs.createHiddenLocked(ctx, r, set)
	})
	if err == nil {
		err = checkOrigin(t, r)
	}
	if err != nil {
		return s, err
	}
	s.ID = t.Meta.ID
	s.Served = !t.Set.Restoring
	if s.Served {
		return s, nil
	}
	s.WriteBytes, s.WriteOffsets, err = rs.writeLimits(ctx, t)
	if err != nil {
		return s, err
	}
	if was := max(set.Replicas, 1); t.Set.Replicas != was || t.Set.MinInSync < set.MinInSync {
		s.Notes = append(s.Notes, fmt.Sprintf("topic %s has replicas=%d and min.insync=%d here, instead of %d and %d",
			r.Name, t.Set.Replicas, t.Set.InSyncMin(), was, cmp.Or(set.MinInSync, set.InSyncMin())))
	}
	if set.Tier.IsOn && !t.Set.Tier.IsOn {
		s.Notes = append(s.Notes, fmt.Sprintf("topic %s has tier=off here, because the server has no tier.url; all its records must fit on the disk", r.Name))
	}
	if t.remote != nil && len(r.Sample) == 0 {
		s.Notes = append(s.Notes,
			fmt.Sprintf("topic %s: its partitioner did not answer during the backup, so it is not checked that keys stay in their partitions", r.Name))
	}
	for id := range partition.ID(t.Meta.Partitions) {
		p, fault := t.present(ctx, id)
		if fault == nil {
			fault = p.RestoreNote(ctx, r.ArrivalsOf(id, time.Now()), r.Logs[id].Schedules)
		}
		if fault != nil {
			return s, fault
		}
		s.Ends = append(s.Ends, p.HighWatermark())
	}
	return s, nil
}

// writeLimits returns the limits of backup.RestoreProgress.
func (rs *Restores) writeLimits(ctx context.Context, t *Topic) (bytes, offsets int64, _ error) {
	d, err := rs.plugins.describeStore(ctx, t.Meta.Store())
	bytes = min(logSettings(t).Bounded().SegmentBytes, restoreWriteBytes)
	offsets = min(cmp.Or(d.SegmentRecords, math.MaxInt32), math.MaxInt32)
	return bytes, offsets, err
}

// createHiddenLocked creates the topic with settings that keep every record, and keep it as it is. End
// replaces them.
func (rs *Restores) createHiddenLocked(ctx context.Context, r *backup.RestoreTopic, set setting.Topic) (*Topic, error) {
	d, err := rs.plugins.describeStore(ctx, cmp.Or(r.Storage, catalog.DefaultStore))
	if err != nil {
		return nil, err
	}
	if rs.tiering.CheckStore() != nil {
		set.Tier = setting.Untiered()
	}
	// Retention deletes whole segments, so they must be as small as it will need them.
	set.Stream = setting.ParseStream(r.Stream)
	set.SegmentBytes = max(logSettings(&Topic{Meta: catalog.Topic{Stream: r.Stream}, Set: set}).Bounded().SegmentBytes, setting.SegmentBytesMin)
	set.Restoring = true
	set.AppendTime = false
	set.Sync = setting.SyncBatch
	set.SyncEvery = 0
	set.RetentionTime = 0
	if !d.Pinned {
		set.RetentionBytes = -1
	}
	return rs.changer.createLocked(ctx, r.Name,
		NewTopic{Partitions: int32(len(r.Logs)), Partitioner: r.Plan.By(), Storage: r.Storage, Set: set, Stream: r.Stream, restored: r})
}

// checkPlacement returns an error if a plan would put keys into other partitions than the topic of a backup did.
func checkPlacement(ctx context.Context, source *backup.Topic, next nextPlan) error {
	differs := errcode.New(errcode.BadSetting,
		fmt.Sprintf("the partitioner %s would put the keys of topic %s into other partitions than before the backup", source.Plan.By(), source.Name),
		"install and configure it as it was there")
	if next.Kind != source.Plan.Kind {
		return differs
	}
	if next.Kind != partition.KindCalled || len(source.Sample) == 0 {
		return nil
	}
	keys := &partition.Keys{}
	before := make([]partition.ID, len(source.Sample))
	now := make([]partition.ID, len(source.Sample))
	for i, placed := range source.Sample {
		keys.Append(placed.Key)
		before[i] = placed.Partition
	}
	next.request.Topic = source.Name
	if err := next.assign(ctx, time.Now().Add(metadataTimeout), keys, now); err != nil {
		return err
	}
	if keyplacement.CountMoved(before, now) > 0 {
		return differs
	}
	return nil
}

// restoring returns a topic that is being restored.
func (rs *Restores) restoring(name, id string) (*Topic, *errcode.Error) {
	t := rs.topics.LookupStored([]byte(name))
	switch {
	case t == nil || t.Meta.ID != id:
		return nil, errcode.New(errcode.StorageUnavailable,
			fmt.Sprintf("topic %s was deleted during its restore, or this broker does not have it yet", errcode.Clip(name)), "try again")
	case !t.Set.Restoring:
		return nil, errcode.New(errcode.TopicExists, fmt.Sprintf("topic %s is served, and a restore overwrites nothing", name), "run trunkline restore again")
	}
	return t, nil
}

// CheckTarget returns an error unless the topic with this name and id is being restored, or is tiered. A topic from the
// bucket stays served while it gets the groups of a backup.
func (rs *Restores) CheckTarget(name, id string) *errcode.Error {
	if t := rs.topics.Lookup([]byte(name)); t != nil && t.Meta.ID == id && t.Set.Tier.IsOn {
		return nil
	}
	_, fault := rs.restoring(name, id)
	return fault
}

// Write appends batches with their offsets, which must continue the log. They are committed on return.
func (rs *Restores) Write(ctx context.Context, w *request.RestoredBatches) *errcode.Error {
	t, fault := rs.topics.Mirrored(w.Topic, w.TopicID)
	if fault != nil {
		t, fault = rs.restoring(w.Topic, w.TopicID)
	}
	if fault != nil {
		return fault
	}
	if t.Meta.Mirror.Forced {
		return errcode.New(errcode.TopicMirrored, "a forced promotion of topic "+w.Topic+" has begun", "if it was interrupted, repeat it")
	}
	p, fault := t.Partition(w.Partition)
	if fault != nil {
		return fault
	}
	if w.HasMarkers {
		if fault := rs.hideMarkers(ctx, t, p); fault != nil {
			return fault
		}
	}
	done := make(commitlog.Outcomes, 1)
	if fault := p.Produce(ctx.Done(), commitlog.Batches{Bytes: w.Bytes, Records: w.Offsets}, done); fault != nil {
		return fault
	}
	select {
	case o := <-done:
		if o.Err != nil || t.Meta.IsMerging() { // the history in the bucket keeps its start
			return o.Err
		}
		return trimRestored(ctx, p, min(w.Start, o.Base+record.Offset(o.N)))
	case <-ctx.Done():
	case <-time.After(rs.publishTimeout):
	}
	return errcode.New(errcode.StorageUnknown, fmt.Sprintf("%s has not confirmed the batches", p.Address()), "try again")
}

// hideMarkers flags a topic whose backup has markers, but does not declare transactions. As in an adopted log, markers
// count as records if the stream excludes that.
func (rs *Restores) hideMarkers(ctx context.Context, t *Topic, p *commitlog.Partition) *errcode.Error {
	isMirrored := t.Set.Mirror != ""
	isExcluded := t.Set.IsExact() || !isMirrored && t.CheckTransactions() != nil
	if t.UsesTransactions() || isExcluded {
		return nil
	}
	if err := rs.changer.alter(ctx, rs.topics.lookupSame(t), t.Meta.Name, Alteration{transactions: true, needsMirror: isMirrored}); err != nil {
		return errcode.From(err, errcode.MetadataUnavailable)
	}
	return p.Refresh(ctx)
}

// trimRestored removes the empty batches that have moved a new log to its start.
func trimRestored(ctx context.Context, p *commitlog.Partition, start record.Offset) *errcode.Error {
	if p.Log().Stats().LogStart < start {
		if _, err := Trim(ctx, p, start); err != nil {
			return errcode.From(err, errcode.StorageUnavailable)
		}
	}
	return nil
}

// End gives a topic its settings and serves it, if its logs end where those of the backup do.
func (rs *Restores) End(ctx context.Context, r *backup.RestoreTopic, set setting.Topic) (s backup.RestoreProgress, _ error) {
	t := rs.topics.LookupStored([]byte(r.Name))
	if t == nil {
		return s, errcode.New(errcode.StorageUnavailable, fmt.Sprintf("the restore of topic %s has not begun", errcode.Clip(r.Name)), "try again")
	}
	s.ID = t.Meta.ID
	s.Served = true
	if t.served().Continues(r) {
		return s, rs.attachments.FinishMerge(ctx, t.served(), r.Origin)
	}
	if err := checkOrigin(t, r); err != nil || !t.Set.Restoring {
		return s, err
	}
	for id, want := range r.Logs {
		p, fault := t.present(ctx, partition.ID(id))
		if fault == nil && p.HighWatermark() != want.End {
			fault = tiercatalog.ErrOtherEnd(p.Address(), p.HighWatermark(), want.End)
		}
		if fault == nil {
			fault = trimRestored(ctx, p, want.Start)
		}
		if fault != nil {
			return s, fault
		}
		if start := p.Log().Stats().LogStart; start > want.Start && !t.Set.IsExact() { // those trim removed records
			s.Notes = append(s.Notes, fmt.Sprintf("%s lacks the offsets %d to %d, which its store has not kept", p.Address(), want.Start, start-1))
		}
	}
	isIndependent := set.Subjects == t.Set.Subjects && !t.Set.Tier.IsOn // otherwise other topics or the bucket are checked
	serve := func(now *setting.Topic) *errcode.Error {
		if now.Restoring { // otherwise another request was faster
			set.Replicas = now.Replicas
			set.MinInSync = now.MinInSync
			set.Tier = now.Tier
			*now = set
		}
		return nil
	}
	return s, rs.changer.alter(ctx, rs.topics.lookupSame(t), r.Name, Alteration{Settings: serve, isIndependent: isIndependent})
}

// Warnings says which records a tiered topic will lack after its restore.
func (rs *Restores) Warnings(ctx context.Context, r *backup.RestoreTopic, set *setting.Topic) []string {
	return rs.attachments.RestoreWarnings(ctx, rs.topics.lookup([]byte(r.Name)).served(), r, set)
}
