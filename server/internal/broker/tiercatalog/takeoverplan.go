package tiercatalog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

// takeoverPlan has the decisions that precede the first change of a takeover.
type takeoverPlan struct {
	topicID         string // of the local topic; empty: there is none
	isForeign       bool   // the last owner is not this cluster as it is now, so the bucket has the newer settings
	pausesRetention bool
}

// planTakeover refuses a takeover, or adds its effects to a.warnings. It changes nothing. t may be nil.
func (at *Attachments) planTakeover(ctx context.Context, t *Served, a *attachment, discardLocal bool) (takeoverPlan, error) {
	plan := takeoverPlan{isForeign: at.tiering.owner.Owns(ctx, a.source.Describer, false) != nil}
	if err := at.checkUnowned(ctx, a); err != nil {
		return plan, err
	}
	set := a.set
	if t != nil {
		plan.topicID = t.Meta.ID
		set = a.takenSettings(*t.Set, plan.isForeign)
	}
	if t != nil && set.Subjects != t.Set.Subjects {
		if err := at.topics.CheckSubjects(a.name, set); err != nil {
			return plan, err
		}
	}
	a.warnOfMissing(t, plan.isForeign)
	if t != nil && t.isCopyOf(a.source.ID) {
		if err := checkCopy(ctx, t, &a.source); err != nil {
			return plan, err
		}
		a.warn("The restored topic %s returns to its original history. Records that were deleted there stay only in the backup.", a.name)
	}
	if t != nil && discardLocal {
		a.warnOfDiscard()
	}
	if t != nil {
		a.warnOfChanges(t.Set.Text(), set.Text())
	}
	hasExpired := set.RetentionTime > 0 && a.source.HasRecordsBefore(time.Now().Add(-set.RetentionTime))
	hasLimit := set.RetentionTime > 0 || set.RetentionBytes >= 0
	mayBeOutdated := plan.isForeign && !a.source.IsReleased
	plan.pausesRetention = hasExpired || hasLimit && mayBeOutdated
	if plan.pausesRetention {
		a.warn("The retention of %s pauses, because it could delete old records at once. Check its limits, then run trunkline cluster confirm.", a.name)
	}
	return plan, nil
}

// checkReleased refuses to take a partition from another owner that may have more records. It accepts the partitions that
// this cluster owns, for example after an interrupted takeover.
func (at *Attachments) checkReleased(ctx context.Context, a *attachment) error {
	for _, p := range a.source.Parts {
		if p.Released {
			continue
		}
		err := at.tiering.owner.Owns(ctx, p.owner, false)
		if errors.Is(err, ErrLost) || errors.Is(err, ErrNoToken) {
			return errcode.New(errcode.BadArgs,
				fmt.Sprintf("the owner has not released %s, so a takeover would lose the records that it has not uploaded", a.source.Name),
				"run trunkline tier release "+errcode.Quote(a.source.Name)+" there, or add --force (force=true) to accept that loss")
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (a *attachment) warn(format string, args ...any) {
	a.warnings = append(a.warnings, fmt.Sprintf(format, args...))
}

func (a *attachment) warnOfMissing(t *Served, isForeign bool) {
	newest := "no records were uploaded"
	if a.source.Written > 0 {
		newest = "the uploaded records end at about " + time.UnixMilli(a.source.Written).UTC().Format(time.RFC3339)
	}
	switch {
	case a.source.IsReleased:
	case isForeign:
		a.warn("The owner has not released %s, so its newest records may be missing (%s), and new records reuse their offsets. "+
			"If it can still run, trunkline tier release there prevents this loss.", a.name, newest)
		a.warn("A running owner stops accepting records within 30 s. " +
			"An owner that cannot reach object storage, or has an earlier version, keeps acknowledging them.")
	default:
		a.warn("Records of %s that are neither uploaded nor in a local log stay missing (%s), and new records reuse their offsets.", a.name, newest)
	}
	if t == nil {
		a.warn("Object storage has no consumer groups or users. trunkline restore adds those of a backup; run it before clients connect.")
	}
}

func (a *attachment) warnOfDiscard() {
	a.warn("If a local log differs from object storage or has no leader, %s loses the local records of all partitions, its "+
		"JetStream consumers, and the committed offsets of its groups. Kafka consumers then follow auto.offset.reset. The "+
		"logs move to the folder %s in the data directories.", a.name, datadir.DiscardedName)
}

func (a *attachment) warnOfChanges(before, next map[string]string) {
	keys := maps.Clone(before)
	maps.Copy(keys, next)
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		switch {
		case before[key] == next[key]:
		case key == setting.PartitionerKey:
			a.warn("%s gets other settings for its partitioner from its last owner.", a.name)
		default:
			a.warn("%s gets a setting of its last owner: %s=%s instead of %s.", a.name, key, cmp.Or(next[key], "default"), cmp.Or(before[key], "the default"))
		}
	}
}
