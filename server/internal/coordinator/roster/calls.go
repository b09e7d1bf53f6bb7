package roster

import (
	"cmp"
	"context"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
)

// The calls that a coordinator answers.
var (
	callList          = newCall("list", serveList)
	callRestore       = newCall("restore", serveRestore)
	callPositions     = newCall("positions", servePositions)
	callReadersChange = newCall("readers_change", serveReadersChange)
	callAnnounce      = newCall("announce", serveAnnounce)
	callStamp         = newCall("stamp", serveStamp)
	callReadings      = newCall("readings", serveReadings)
	callPrepareTrim   = newCall("prepare_trim", servePrepareTrim)
	callExport        = newCall("export", serveExport)
	callImport        = newCall("import", serveImport)
	callLinks         = newCall("links", serveLinks)
)

func (r *Roster) registerCalls() {
	r.broker.Peers().Calls().Register(
		callTransact.handler(r),
		callTransaction.handler(r),
		callTransactions.handler(r),
		callResolve.handler(r),
		callReaderNames.handler(r),
		callList.handler(r),
		callRestore.handler(r),
		callPositions.handler(r),
		callStagePositions.handler(r),
		callStageAcks.handler(r),
		callEndInGroup.handler(r),
		callReadersChange.handler(r),
		callAnnounce.handler(r),
		callStamp.handler(r),
		callReadings.handler(r),
		callPrepareTrim.handler(r),
		callExport.handler(r),
		callExportAll.handler(r),
		callHold.handler(r),
		callRelease.handler(r),
		callImport.handler(r),
		callFollow.handler(r),
		callReplace.handler(r),
		callChanged.handler(r),
		callFenced.handler(r),
		callLinks.handler(r),
		callConfigure.handler(r),
		callShare.handler(r),
	)
}

// arguments are those of a call to a coordinator.
type arguments interface {
	// partitions returns the coordinator's partition, and the highest one that the sender reports, or 0.
	partitions() (id, last partition.ID)
}

// target begins the arguments of each call.
type target struct {
	Partition partition.ID `json:"home"`
}

func (t target) partitions() (id, last partition.ID) { return t.Partition, 0 }

type nameArgs struct {
	target
	Name     string   `json:"name,omitempty"`     // of a group or topic
	Patterns []string `json:"patterns,omitempty"` // of ReadersChange
}

type importArgs struct {
	target
	Group *backup.Group `json:"group,omitempty"`
}

type announceArgs struct {
	target
	Last partition.ID `json:"last,omitempty"`
}

func (a announceArgs) partitions() (id, last partition.ID) { return a.Partition, a.Last }

type trimArgs struct {
	target
	Topic string       `json:"name,omitempty"`
	Last  partition.ID `json:"last,omitempty"`
	Trim  trim         `json:"trim"`

	isRefreshed bool // this broker has just refreshed the log; it is not sent to others
}

func (a trimArgs) partitions() (id, last partition.ID) { return a.Partition, a.Last }

type listReply struct {
	Term   uint64         `json:"term"`
	Groups []answer.Group `json:"groups,omitempty"`
}

func serveList(ctx context.Context, _ *Roster, c *term, _ target) (listReply, *errcode.Error) {
	groups, fault := c.List(ctx)
	return listReply{c.id, groups}, fault
}

type restoreReply struct {
	Term      uint64                 `json:"term"`
	Restored  []answer.RestoredGroup `json:"restored,omitempty"`
	InService bool                   `json:"in_service,omitempty"` // there was nothing to restore
}

func serveRestore(ctx context.Context, _ *Roster, c *term, _ target) (restoreReply, *errcode.Error) {
	restored, fault := c.Restore(ctx)
	if fault == coordinator.ErrInService {
		return restoreReply{Term: c.id, InService: true}, nil
	}
	return restoreReply{Term: c.id, Restored: restored}, fault
}

type positionsReply struct {
	Term      uint64                 `json:"term"`
	Positions []group.StoredPosition `json:"positions,omitempty"`
}

func servePositions(ctx context.Context, _ *Roster, c *term, a nameArgs) (positionsReply, *errcode.Error) {
	positions, fault := c.PositionsToCopy(ctx, a.Name)
	return positionsReply{c.id, positions}, fault
}

type termReply struct {
	Term uint64 `json:"term"`
}

func serveReadersChange(ctx context.Context, _ *Roster, c *term, a nameArgs) (termReply, *errcode.Error) {
	return termReply{c.id}, c.ReadersChange(ctx, a.Name, a.Patterns)
}

func serveAnnounce(ctx context.Context, r *Roster, c *term, a announceArgs) (termReply, *errcode.Error) {
	r.slots.widen(a.Last)
	fault := c.Wait(ctx)
	if fault == nil {
		fault = c.Confirm(ctx)
	}
	return termReply{c.id}, fault
}

type stampReply struct {
	Term    uint64 `json:"term"`
	Changes uint64 `json:"changes,omitempty"`
}

func serveStamp(_ context.Context, _ *Roster, c *term, _ target) (stampReply, *errcode.Error) {
	return stampReply{c.id, c.UnboundChanges()}, nil
}

type readingsReply struct {
	Term     uint64                `json:"term"`
	Readings []coordinator.Reading `json:"readings,omitempty"`
}

type exportReply struct {
	Term     uint64       `json:"term"`
	Exported backup.Group `json:"exported,omitzero"`
}

func serveExport(ctx context.Context, _ *Roster, c *term, a nameArgs) (exportReply, *errcode.Error) {
	exported, fault := c.Export(ctx, a.Name)
	return exportReply{c.id, exported}, fault
}

type importReply struct {
	Term     uint64              `json:"term"`
	Imported backup.RestoreGroup `json:"imported,omitzero"`
}

func serveImport(ctx context.Context, _ *Roster, c *term, a importArgs) (importReply, *errcode.Error) {
	imported, fault := c.Import(ctx, cmp.Or(a.Group, &backup.Group{}))
	return importReply{c.id, imported}, fault
}

type linksReply struct {
	Term       uint64 `json:"term"`
	ReachesAll bool   `json:"reaches_all,omitempty"`
}

func serveLinks(_ context.Context, r *Roster, c *term, _ target) (linksReply, *errcode.Error) {
	return linksReply{c.id, r.broker.Peers().ReachesAll()}, nil
}
