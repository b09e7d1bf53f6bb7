package roster

import (
	"context"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/txnrun"
)

var (
	callHold      = newTransactionCall("hold", serveHold)
	callRelease   = newTransactionCall("release", serveRelease)
	callExportAll = newCall("export_all", serveExportAll)
)

type holdArgs struct {
	target
	ID uint64 `json:"id"`
}

func serveHold(ctx context.Context, ids *txnrun.Runner, a holdArgs) (struct{}, *errcode.Error) {
	return struct{}{}, ids.Hold(ctx, a.ID)
}

func serveRelease(ctx context.Context, ids *txnrun.Runner, a holdArgs) (struct{}, *errcode.Error) {
	return struct{}{}, ids.Release(ctx, a.ID)
}

func serveExportAll(ctx context.Context, _ *Roster, c *term, _ target) ([]backup.Group, *errcode.Error) {
	return c.ExportAll(ctx)
}

// Hold stops all coordinators from committing transactions, and then exports the groups. Until Release with the same id,
// or for txnrun.HoldTime, each transaction is either complete in the groups and the logs, or undecided. A job that finishes
// meanwhile stays in its queue. Call Release also after an error.
func (r *Roster) Hold(ctx context.Context, id uint64) ([]backup.Group, *errcode.Error) {
	if fault := r.broker.Levels().Check("a backup of topics with transactions or of busy work queues"); fault != nil {
		return nil, fault
	}
	partitions := r.Partitions()
	_, fault := askEach(partitions, func(cp *Partition) (stampReply, *errcode.Error) { // no commit waits for a failover elsewhere
		return callStamp.askPatiently(ctx, r, target{cp.id})
	})
	if fault != nil {
		return nil, fault
	}
	ctx, cancel := context.WithTimeout(ctx, txnrun.HoldTime)
	defer cancel()
	_, fault = askEach(partitions, func(cp *Partition) (struct{}, *errcode.Error) {
		return callHold.ask(ctx, r, holdArgs{target{cp.id}, id})
	})
	if fault != nil {
		return nil, fault
	}
	groups, fault := askEach(partitions, func(cp *Partition) ([]backup.Group, *errcode.Error) { return callExportAll.ask(ctx, r, target{cp.id}) })
	return slices.Concat(groups...), fault
}

// Release ends a hold. It returns nil only if no transaction was committed since Hold.
func (r *Roster) Release(ctx context.Context, id uint64) *errcode.Error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), txnrun.HoldTime)
	defer cancel()
	_, fault := askEach(r.Partitions(), func(cp *Partition) (struct{}, *errcode.Error) {
		return callRelease.ask(ctx, r, holdArgs{target{cp.id}, id})
	})
	return fault
}
