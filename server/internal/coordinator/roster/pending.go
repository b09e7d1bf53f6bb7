package roster

import (
	"context"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
	"github.com/trunkline-mq/trunkline/server/internal/txn"
)

// The calls to a group that takes part in a transaction.
var (
	callStagePositions = newCall("stage_positions", serveStagePositions)
	callStageAcks      = newCall("stage_acks", serveStageAcks)
	callEndInGroup     = newCall("end_in_group", serveEndInGroup)
)

type stagePositionsArgs struct {
	target
	Transaction coordinator.InTransaction `json:"transaction"`
	User        string                    `json:"user,omitempty"`
	Commit      coordinator.MemberCommit  `json:"commit"`
}

// StagePositions calls the method of the group's coordinator, at any broker.
func (r *Roster) StagePositions(ctx context.Context, in coordinator.InTransaction, user string, commit coordinator.MemberCommit) *errcode.Error {
	cp, fault := r.findNamed(ctx, commit.Group)
	if fault == nil {
		_, fault = callStagePositions.askUntilMoved(ctx, cp, stagePositionsArgs{target{cp.id}, in, user, commit}) // a membership ends in a failover
	}
	return fault
}

func serveStagePositions(ctx context.Context, _ *Roster, c *term, a stagePositionsArgs) (termReply, *errcode.Error) {
	return termReply{c.id}, c.StagePositions(ctx, a.Transaction, a.User, a.Commit)
}

type stageAcksArgs struct {
	target
	Transaction coordinator.InTransaction `json:"transaction"`
	Name        string                    `json:"name"`
	Deliveries  []jetstream.Delivery      `json:"deliveries"`
}

// acksPerCall limits the size of a call.
const acksPerCall = 2000

// StageAcks calls the method of the group's coordinator, at any broker. After an error, some may be staged.
func (r *Roster) StageAcks(ctx context.Context, name string, in coordinator.InTransaction, all []jetstream.Delivery) *errcode.Error {
	cp, fault := r.findNamed(ctx, name)
	if fault != nil {
		return fault
	}
	for some := range slices.Chunk(slices.Clone(all), acksPerCall) {
		for i := range some {
			some[i].Group = "" // the call has it once
		}
		if _, fault := callStageAcks.askUntilMoved(ctx, cp, stageAcksArgs{target{cp.id}, in, name, some}); fault != nil {
			return fault
		}
	}
	return nil
}

func serveStageAcks(ctx context.Context, _ *Roster, c *term, a stageAcksArgs) (termReply, *errcode.Error) {
	return termReply{c.id}, c.StageAcks(ctx, a.Name, a.Transaction, a.Deliveries)
}

type endInGroupArgs struct {
	target
	Name   string     `json:"name"`
	Marker txn.Marker `json:"marker"`
}

// endInGroup passes a marker to a group, at any broker. It returns nil when the outcome is stored, or if the group or the
// pending changes do not exist.
func (r *Roster) endInGroup(ctx context.Context, name string, m txn.Marker) *errcode.Error {
	if group.CheckName(name) != nil {
		return nil
	}
	cp, fault := r.Find(ctx, name, false)
	if fault == nil {
		_, fault = callEndInGroup.askUntilMoved(ctx, cp, endInGroupArgs{target{cp.id}, name, m})
	}
	return fault
}

func serveEndInGroup(ctx context.Context, _ *Roster, c *term, a endInGroupArgs) (termReply, *errcode.Error) {
	return termReply{c.id}, c.EndInGroup(ctx, a.Name, a.Marker)
}

// findNamed works like Find for a name that may be invalid.
func (r *Roster) findNamed(ctx context.Context, name string) (*Partition, *errcode.Error) {
	if fault := group.CheckName(name); fault != nil {
		return nil, fault
	}
	return r.Find(ctx, name, false)
}
