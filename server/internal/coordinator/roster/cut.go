package roster

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/request/backup"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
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

// Cut exports the groups and then calls readEnds, while no transaction is committed. So each transaction is either
// complete in the groups and below these ends, or undecided.
func (r *Roster) Cut(ctx context.Context, readEnds func(context.Context) *errcode.Error) ([]backup.Group, *errcode.Error) {
	if fault := r.broker.Levels().Check(broker.Level11, "a backup of topics with transactions"); fault != nil {
		return nil, fault
	}
	partitions := r.Partitions()
	_, fault := askEach(partitions, func(cp *Partition) (stampReply, *errcode.Error) { // no commit waits for a failover elsewhere
		return callStamp.askPatiently(ctx, r, target{cp.id})
	})
	if fault != nil {
		return nil, fault
	}
	id := rand.Uint64()
	held, cancel := context.WithTimeout(ctx, txnrun.HoldTime)
	defer cancel()
	_, fault = askEach(partitions, func(cp *Partition) (struct{}, *errcode.Error) {
		return callHold.ask(held, r, holdArgs{target{cp.id}, id})
	})
	var groups [][]backup.Group
	if fault == nil {
		groups, fault = askEach(partitions, func(cp *Partition) ([]backup.Group, *errcode.Error) { return callExportAll.ask(held, r, target{cp.id}) })
	}
	if fault == nil {
		fault = readEnds(held)
	}
	releasing, stop := context.WithTimeout(context.WithoutCancel(ctx), txnrun.HoldTime)
	defer stop()
	_, lost := askEach(partitions, func(cp *Partition) (struct{}, *errcode.Error) {
		return callRelease.ask(releasing, r, holdArgs{target{cp.id}, id})
	})
	if len(r.Partitions()) > len(partitions) {
		lost = errcode.New(errcode.TransactionBusy, "the cluster got another coordinator during the request", "try again")
	}
	return slices.Concat(groups...), cmp.Or(fault, lost)
}
