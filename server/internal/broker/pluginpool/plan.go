package pluginpool

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/partitioning"
	"github.com/trunkline-mq/trunkline/plugins/partitioner"
	"github.com/trunkline-mq/trunkline/plugins/partitioner/partitionerrpc"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// planTime limits the wait for a partitioner's start and its plan.
const planTime = 7 * time.Second

// PlanRequest describes a topic that needs a plan.
type PlanRequest struct {
	partitioner.PlanRequest
	ConfigID
	Settings partitioning.Settings
}

// Plan requests a plan from a partitioner, and returns it with the process. The plan has no version yet. A refusal is
// BAD_SETTING, because no retry can change it.
func (p *Pool) Plan(ctx context.Context, r PlanRequest) (plan partition.Plan, from *Process, _ error) {
	by := r.Partitioner
	fault := p.known(KindPartitioner, "partitioner", by)
	var one *Partitioner
	if fault == nil {
		one, fault = p.Partitioner(r.ConfigID)
	}
	if fault != nil {
		if p.thirdParty.awaitsReload(KindPartitioner, by) {
			fault.Hint = fmt.Sprintf("it was configured after the start, so run trunkline plugin reload partitioner/%s --all", errcode.Quote(by))
		}
		return plan, nil, fault
	}
	err := one.Call(ctx, time.Now().Add(p.Stretch(planTime)), func(process *Process) (err error) {
		from = process
		plan, err = process.Plan(ctx, r.Settings, r.PlanRequest)
		return err
	})
	if refusal, ok := errors.AsType[*partitionerrpc.Refusal](err); ok {
		return plan, nil, errcode.Wrap(errcode.BadSetting, err, fmt.Sprintf("partitioner %s refuses topic %s: %s", by, r.Topic, refusal.Reason),
			"nothing was changed; choose other settings, or another partitioner")
	}
	if err == nil && plan.Partitions != r.Partitions {
		err = fmt.Errorf("plan is for %d partitions", plan.Partitions)
	}
	if err == nil {
		_, err = partition.NewEvaluator(plan)
	}
	if err != nil {
		return plan, nil, errcode.Wrap(errcode.PartitionerUnavailable, err,
			fmt.Sprintf("partitioner %s returned no plan for %s: %v", by, r.Topic, err), advice(err, KindPartitioner, by, "nothing was changed; try again"))
	}
	if plan.Kind != by {
		plan.Partitioner = by
	}
	return plan, from, nil
}
