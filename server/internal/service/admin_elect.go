package service

import (
	"context"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
)

// elect gives a partition a leader that is not in sync.
func (a clusterAdmin) elect(ctx context.Context, r request.Elect) (answer.Election, *errcode.Error) {
	t := a.broker.Groups().Topic()
	fault := (*errcode.Error)(nil)
	if t == nil || r.Topic != broker.GroupsTopic {
		t, fault = a.topic(Alter, r.Topic)
	}
	if fault == nil && int32(r.Partition) >= t.Meta.Partitions {
		_, fault = t.Partition(r.Partition)
	}
	if fault != nil {
		return answer.Election{}, fault
	}
	if assigned, _ := t.Assignment(int(r.Partition)); !assigned.IsReplicated() && !assigned.IsInDoubt() && !t.Set.Tier.IsOn {
		return answer.Election{}, r.SingleReplica()
	}
	e, err := a.broker.ElectUnclean(ctx, r.Topic, r.Partition, r.DryRun, r.Force)
	if err != nil {
		return answer.Election{}, errcode.From(err, errcode.MetadataUnavailable)
	}
	return answer.Election{
		Topic: r.Topic, Partition: r.Partition, DryRun: r.DryRun, Leader: e.Leader, Epoch: e.Epoch,
		LogEnd: e.End, CertainEnd: e.Certain, Lost: int64(max(e.Committed-e.End, 0)), GivenUp: append([]int32{}, e.Lost...),
		Silent: e.Silent,
	}, nil
}

// confirm lets retention continue after a recovery of the metadata.
func (a clusterAdmin) confirm(ctx context.Context, _ request.Confirm) (answer.Confirmation, *errcode.Error) {
	wasPaused, err := a.broker.Confirm(ctx)
	return answer.Confirmation{WasPaused: wasPaused}, metadataError(err)
}
