package service

import (
	"context"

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

// cut answers BACKUP CUT.
func (a backupAdmin) cut(ctx context.Context) (cut backup.Cut, fault *errcode.Error) {
	readEnds := func(ctx context.Context) (fault *errcode.Error) {
		cut.Topics, fault = a.exportTopics(ctx, request.Backup{Cleaned: true, Tiered: true})
		if fault != nil {
			return fault
		}
		return metadataError(a.broker.Backups().MarkUndecided(ctx, cut.Topics.Topics))
	}
	if a.broker.Groups().Topic() == nil { // there is no coordinator, and so no transaction
		fault = readEnds(ctx)
		return cut, fault
	}
	groups, fault := a.svc.opt.Groups.Cut(ctx, readEnds)
	for _, g := range groups {
		cut.Groups = append(cut.Groups, a.exported(g))
	}
	return cut, fault
}
