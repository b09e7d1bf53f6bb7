package service

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// exportTopics answers BACKUP TOPICS.
func (a backupAdmin) exportTopics(ctx context.Context, r request.Backup) (backup.Topics, *errcode.Error) {
	all, err := a.broker.Backups().Topics(ctx, r)
	for i := range all.Topics {
		translateOwners(&all.Topics[i], a.svc.users.Load().Export)
	}
	return all, metadataError(err)
}

// cut answers BACKUP CUT. After a success, commits stay delayed until BACKUP RELEASE.
func (a backupAdmin) cut(ctx context.Context) (cut backup.Cut, fault *errcode.Error) {
	if a.broker.Groups().Topic() != nil { // otherwise there is no coordinator, and so no transaction
		cut.Hold = rand.Uint64() | 1
		cut.Groups, fault = a.svc.opt.Groups.Hold(ctx, cut.Hold)
	}
	if fault == nil {
		cut.Topics, fault = a.exportTopics(ctx, request.Backup{Cleaned: true, Tiered: true})
	}
	if fault == nil {
		fault = metadataError(a.broker.Backups().MarkUndecided(ctx, cut.Topics.Topics))
	}
	if fault != nil && cut.Hold != 0 {
		_ = a.svc.opt.Groups.Release(ctx, cut.Hold) // a hold also ends by itself
	}
	for i, g := range cut.Groups {
		cut.Groups[i] = a.exported(g)
	}
	return cut, fault
}

// copies answers BACKUP COPIES. Like a promotion, it makes the mirrors confirm their next checks.
func (a backupAdmin) copies(ctx context.Context) backup.PrimaryCheck {
	hasQueue := make(map[string]bool) // for each mirror with transactions or a queue
	for _, t := range a.broker.Topics().All() {
		if name := t.Meta.Mirror.Mirror; t.IsStandbyCopy() && (t.UsesTransactions() || t.Meta.IsQueue()) {
			hasQueue[name] = hasQueue[name] || t.Meta.IsQueue()
		}
	}
	result := backup.PrimaryCheck{Ends: make(map[string][]record.Offset)}
	for _, name := range slices.Sorted(maps.Keys(hasQueue)) {
		for _, m := range a.svc.describeMirrors(ctx, mirrorArgs{Promoted: name}) {
			if m.Name == name {
				result.Pending = cmp.Or(result.Pending, a.addCopies(&m, hasQueue[name], result.Ends))
				result.CheckedSeconds = max(result.CheckedSeconds, m.CheckedSeconds)
			}
		}
	}
	return result
}

// addCopies adds the ends of a mirror's copies with transactions, or returns why these copies may lack something. With a
// queue, all copies count, because each may have the results of its jobs.
func (a backupAdmin) addCopies(m *answer.Mirror, hasQueue bool, ends map[string][]record.Offset) (pending string) {
	if m.Error != "" {
		return m.Error
	}
	if m.Standby == nil || !m.Standby.IsConfirmed {
		return "the primary has not confirmed its state"
	}
	for _, d := range m.Topics {
		t := a.broker.Topics().Lookup([]byte(d.Name))
		switch {
		case t == nil: // the primary's topic may have the rest of a transaction, or results
			return fmt.Sprintf("topic %s has no copy yet", d.Name)
		case !t.IsStandbyCopy() || !hasQueue && !t.UsesTransactions():
		case d.State != answer.MirrorSynced || d.Pending != "":
			return fmt.Sprintf("topic %s: %s", d.Name, cmp.Or(d.Error, d.Pending, d.State))
		default:
			ends[t.Meta.ID] = d.Ends
		}
	}
	return ""
}
