package tiercatalog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker/bridgeflow"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
)

// This file merges a backup with the history that its topic has in the bucket. Either may have the newer records.
//
// A restore after the takeover adds only the records that the bucket lacks, and the groups. A restore before the takeover
// creates a copy with a history of its own, which the takeover replaces. A restore never changes the owner of a history.

// isCopyOf reports whether the topic was restored from a backup of a history, and has another history now.
func (t *Served) isCopyOf(tierID string) bool {
	return t.Meta.OriginTier == tierID && t.Meta.Tier.Owner != "" && !t.Meta.IsMerging()
}

// Continues reports whether the topic has the history of a topic in a backup, and so needs no copy of it.
func (t *Served) Continues(r *backup.RestoreTopic) bool {
	isOtherRestore := t.Set.Restoring && t.Meta.Origin != r.Origin
	hasHistory := r.TierID != "" && t.Meta.Tier.ID == r.TierID && int(t.Meta.Partitions) >= len(r.Logs)
	return hasHistory && t.Meta.ID != r.ID && !isOtherRestore && (r.Attached || !t.IsAttached())
}

// RestoredState returns the state of a topic that a restore creates.
func RestoredState(r *backup.RestoreTopic, isTiered bool) catalog.Restored {
	state := catalog.Restored{Origin: r.Origin, TTLsFrom: r.TTLsFrom()}
	if isTiered && r.TierID != "" {
		state.OriginTier = r.TierID
		for _, l := range r.Logs {
			state.OriginEnds = append(state.OriginEnds, l.End)
		}
	}
	return state
}

func forgetOrigin(m *catalog.Topic) {
	m.OriginTier = ""
	m.OriginEnds = nil
}

// checkCopy returns an error unless a restored topic can continue with its original history without losing a record.
func checkCopy(ctx context.Context, t *Served, source *Topic) error {
	hasChanged := errcode.New(errcode.TopicExists, fmt.Sprintf("topic %s has got new records or partitions since its restore", t.Meta.Name),
		fmt.Sprintf("read the original history with trunkline tier attach %s --as NAME (the restored copy has the id %s)",
			errcode.Quote(source.ID), t.Meta.Tier.ID))
	if int(t.Meta.Partitions) != len(t.Meta.OriginEnds) || t.Meta.Partitions > source.Partitions {
		return hasChanged
	}
	canSwitch := true
	for id, end := range t.Meta.OriginEnds {
		local, fault := t.Extent(ctx, id)
		if fault != nil {
			return errcode.Wrap(fault.Code, fault, fault.What, "try again; to continue the restored copy instead, name its id "+t.Meta.Tier.ID)
		}
		if local.End != end {
			return hasChanged
		}
		uploaded := source.Parts[id]
		shared := uploaded.SharedEnd(end, backup.TimeOf(t.Meta.Origin).UnixMilli())
		canSwitch = canSwitch && shared >= min(end, uploaded.End) && local.Start <= uploaded.End
	}
	if !canSwitch {
		return errcode.New(errcode.NotSupported, fmt.Sprintf("the local logs of the restored topic %s do not continue its original history", t.Meta.Name),
			fmt.Sprintf("the backup has all its records, so run trunkline topic rm %s, then trunkline tier takeover %s, and then the restore again",
				errcode.Quote(t.Meta.Name), errcode.Quote(source.ID)))
	}
	return nil
}

// closeCopy ends the writes to a restored topic, and repeats checkCopy.
func (at *Attachments) closeCopy(ctx context.Context, t *Served, source *Topic) error {
	if err := at.changer.Alter(ctx, t, Change{State: setClosed(true)}); err != nil {
		return err
	}
	err := at.syncAll(ctx, t.Current()) // it waits for the writes in flight
	if refusal := cmp.Or(err, checkCopy(ctx, t.Current(), source)); refusal != nil {
		return cmp.Or(at.changer.Alter(ctx, t, Change{State: setClosed(false)}), refusal)
	}
	return nil
}

// inspect reads the history that a topic of a backup had.
func (at *Attachments) inspect(ctx context.Context, r *backup.RestoreTopic) (Topic, error) {
	if err := at.tiering.CheckStore(); err != nil {
		return Topic{}, tier.ErrNoStore
	}
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	d, err := ReadDescription(ctx, at.tiering.bucket, r.TierID)
	if err != nil {
		return Topic{}, err
	}
	return Inspect(ctx, at.tiering.bucket, d)
}

// RestoreWarnings says which records a tiered topic will lack after its restore. t has its name, or is nil.
func (at *Attachments) RestoreWarnings(ctx context.Context, t *Served, r *backup.RestoreTopic, set *setting.Topic) (all []string) {
	switch {
	case r.TierID == "" && !set.Tier.IsOn, t != nil && t.Meta.Origin == r.Origin, t == nil && r.Attached:
		return nil
	case t != nil:
		ends, _, _ := at.mergedEnds(ctx, t, r) // BeginMerge reports an error
		for id, end := range ends {
			if end < r.Logs[id].End {
				all = append(all, fmt.Sprintf("%s/%d will lack the backup's offsets %d to %d, because the log has continued without them.",
					r.Name, id, end, r.Logs[id].End-1))
			}
		}
		return all
	}
	what := fmt.Sprintf("Topic %s is restored as a copy, and lacks the records that were uploaded after the backup", r.Name)
	if r.TierID == "" || !set.Tier.IsOn || at.tiering.CheckStore() != nil {
		return []string{what + "."}
	}
	return []string{
		fmt.Sprintf("%s. Only if its owner is really lost (never in a restore test), add them with trunkline tier takeover %s before clients publish.",
			what, errcode.Quote(r.TierID)),
	}
}

// mergedEnds returns up to which offsets a topic has, or can get, the records of a backup, and where its logs end now.
func (at *Attachments) mergedEnds(ctx context.Context, t *Served, r *backup.RestoreTopic) (merged, present []record.Offset, _ error) {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	source, err := at.tiering.inspect(ctx, t)
	if err != nil {
		return nil, nil, at.tiering.explain(err)
	}
	if len(source.Parts) < len(r.Logs) {
		return nil, nil, ErrOvertaken
	}
	for id, l := range r.Logs {
		local, fault := t.Extent(ctx, id)
		if fault != nil {
			return nil, nil, fault
		}
		end := local.End
		shared := min(source.Parts[id].SharedEnd(l.End, backup.TimeOf(r.Origin).UnixMilli()), end)
		if restarts := source.Parts[id].Restarts; len(restarts) > 0 && !r.Attached { // the takeover counts whatever the clocks show
			shared = min(shared, restarts[len(restarts)-1].End)
		} else if !r.Attached { // an earlier version has made it
			shared = min(shared, source.Parts[id].Inherited)
		}
		if shared == end && !r.Attached {
			shared = l.End
		}
		merged = append(merged, shared)
		present = append(present, end)
	}
	return merged, present, nil
}

// BeginMerge begins the restore of a topic that continues the backup's history. It hides the topic only if it has to add records.
func (at *Attachments) BeginMerge(ctx context.Context, t *Served, r *backup.RestoreTopic) (s backup.RestoreProgress, _ error) {
	s.ID = t.Meta.ID
	s.Served = t.Meta.Origin == r.Origin && !t.Set.Restoring
	if s.Served {
		return s, nil
	}
	merged, present, err := at.mergedEnds(ctx, t, r)
	if err != nil {
		return s, err
	}
	if t.Set.Restoring && t.Meta.OriginEnds != nil { // the logs may have a part of the backup's records
		merged = t.Meta.OriginEnds
	}
	lacksRecords := func(id int) bool { return id < len(merged) && present[id] < merged[id] }
	for id, l := range r.Logs {
		s.Ends = append(s.Ends, l.End)
		if !lacksRecords(id) {
			continue
		}
		s.Ends[id] = present[id]
		if !t.Set.Restoring {
			if err := at.hide(ctx, t, r); err != nil {
				return s, err
			}
			return at.BeginMerge(ctx, t.Current(), r) // records may have arrived meanwhile
		}
	}
	s.Merged = merged
	s.WriteBytes = at.topics.RestoreWriteBytes(t)
	s.WriteOffsets = math.MaxInt32
	if !t.Set.Restoring || t.Meta.OriginEnds != nil {
		return s, nil
	}
	state, err := t.bridgingAtEnd(ctx)
	if err != nil {
		return s, err
	}
	state = bridgeflow.Merge(state, bridgeflow.Restored(&r.Topic), lacksRecords)
	shared := slices.Clone(merged)
	for id := range shared {
		shared[id] = max(shared[id], present[id])
	}
	state = state.WithAncestor(bridging.Ancestor{ID: r.ID, Ends: shared})
	return s, at.changer.Alter(ctx, t, Change{State: func(m *catalog.Topic) {
		m.OriginEnds = merged
		m.Bridging = state
	}})
}

func setRestoring(isRestoring bool) func(*setting.Topic) *errcode.Error {
	return func(set *setting.Topic) *errcode.Error {
		set.Restoring = isRestoring
		return nil
	}
}

func (at *Attachments) hide(ctx context.Context, t *Served, r *backup.RestoreTopic) error {
	if t.Meta.Closed {
		return commitlog.ErrReleased(r.Name)
	}
	return at.changer.Alter(ctx, t, Change{Settings: setRestoring(true), State: func(m *catalog.Topic) {
		m.Restored = catalog.Restored{Origin: r.Origin, OriginTier: r.TierID}
		m.Transactions = m.Transactions || r.UsesTransactions()
	}})
}

// FinishMerge ends the restore of such a topic.
func (at *Attachments) FinishMerge(ctx context.Context, t *Served, origin string) error {
	if !t.Set.Restoring { // with the origin, a repeated restore changes nothing
		return at.changer.Alter(ctx, t, Change{State: func(m *catalog.Topic) { m.Origin = origin }})
	}
	for id, want := range t.Meta.OriginEnds {
		local, fault := t.Extent(ctx, id)
		if fault != nil {
			return fault
		}
		if local.End < want {
			return ErrOtherEnd(t.address(id), local.End, want)
		}
	}
	return at.changer.Alter(ctx, t, Change{Settings: setRestoring(false), State: forgetOrigin})
}

// BeginAttachment begins the restore of a topic that was attached. It leaves the topic out if the bucket lacks its history.
func (at *Attachments) BeginAttachment(ctx context.Context, r *backup.RestoreTopic, set setting.Topic) (s backup.RestoreProgress, _ error) {
	source, err := at.inspect(ctx, r)
	if !set.Tier.IsOn {
		err = errors.New("an attachment needs tier=on")
	}
	if !set.Tier.IsOn || errors.Is(err, tier.ErrNoStore) || errors.Is(err, manifest.ErrDeleted) || errors.Is(err, objects.ErrMissing) {
		note := fmt.Sprintf("topic %s is left out, because it was only attached, and its records are not in the backup: %v", r.Name, err)
		return backup.RestoreProgress{Served: true, Notes: []string{note}}, nil
	}
	if err != nil {
		return s, at.tiering.explain(err)
	}
	t, err := at.serve(ctx, &attachment{name: r.Name, source: source, set: set})
	if err != nil {
		return s, at.tiering.explain(err)
	}
	return at.BeginMerge(ctx, t.Current(), r)
}

// ErrOtherEnd returns the refusal to end a restore while a partition does not end where its backup does.
func ErrOtherEnd(address string, end, want record.Offset) *errcode.Error {
	return errcode.New(errcode.OffsetOutOfRange, fmt.Sprintf("%s ends at %d, and in the backup at %d", address, end, want), "continue the restore")
}
