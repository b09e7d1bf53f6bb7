package launch

import (
	"context"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/partitioning"
	"github.com/trunkline-mq/trunkline/plugins/partitioner"
	"github.com/trunkline-mq/trunkline/plugins/partitioner/partitionerrpc"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// DirectPartitioner implements Partitioner for a plugin inside the process. Such a plugin never waits, so it needs no deadline.
type DirectPartitioner struct{ partitioner.Partitioner }

func (d DirectPartitioner) with(ctx context.Context, s partitioning.Settings) (partitioner.Partitioner, error) {
	if s.IsEmpty() {
		return d.Partitioner, nil
	}
	c, ok := d.Partitioner.(partitioner.Configurable)
	if !ok {
		return nil, partitionerrpc.ErrNoSettings
	}
	return c.WithSettings(ctx, s.Values())
}

// PlanWith implements Partitioner.
func (d DirectPartitioner) PlanWith(ctx context.Context, s partitioning.Settings, r partitioner.PlanRequest) (partition.Plan, error) {
	p, err := d.with(ctx, s)
	if err != nil {
		return partition.Plan{}, err
	}
	return p.Plan(ctx, r)
}

// AssignWith implements Partitioner.
func (d DirectPartitioner) AssignWith(ctx context.Context, _ time.Duration, s partitioning.Settings, r partitioner.AssignRequest, to []partition.ID) error {
	p, err := d.with(ctx, s)
	if err != nil {
		return err
	}
	return p.(partitioner.Assigner).Assign(ctx, r, to)
}

// Close implements Partitioner.
func (DirectPartitioner) Close() error { return nil }
