package service

import (
	"context"
	"math/rand/v2"

	"github.com/trunkline-mq/trunkline/internal/request"
	"github.com/trunkline-mq/trunkline/internal/request/backup"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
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
