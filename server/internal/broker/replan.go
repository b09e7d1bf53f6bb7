package broker

import (
	"context"
	"fmt"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// nextPlan returns the topic's plan after the alteration a. If the alteration does not affect the plan, nextPlan
// returns the current plan.
func (b *Broker) nextPlan(ctx context.Context, t *Topic, a Alteration) (partition.Plan, error) {
	now := t.Meta.Plan
	by, count := now.By(), t.Meta.Partitions
	if a.Partitioner != "" {
		by = a.Partitioner
	}
	if a.Partitions != 0 {
		count = a.Partitions
	}
	switch {
	case count < t.Meta.Partitions:
		return now, errcode.New(errcode.BadSetting,
			fmt.Sprintf("topic %s has %d partitions, and their number only grows", t.Meta.Name, t.Meta.Partitions), "choose a larger one")
	case a.Partitioner == "" && count == t.Meta.Partitions:
		return now, nil
	}
	next, err := b.plan(ctx, t.Meta.Name, by, count)
	if err != nil {
		return now, err
	}
	next.Version = now.Version
	if next == now && next.Kind != partition.KindCalled {
		return now, nil // the plan stays
	}
	next.Version++
	if err := b.mayMove(ctx, t, next, a.AcceptReorder); err != nil {
		return now, err
	}
	return next, nil
}

// mayMove returns an error with the number of recent keys that a plan would move, unless that is accepted.
func (b *Broker) mayMove(ctx context.Context, t *Topic, next partition.Plan, accepted bool) error {
	if accepted || !t.Meta.Plan.Keyed() || t.Meta.Plan.Places(next) {
		return nil
	}
	keys := t.state.recent.distinct()
	moved, err := b.moved(ctx, t, next, keys)
	what := ""
	switch {
	case err != nil:
		what = fmt.Sprintf("keys of %s would move to other partitions, how many is not known: %v", t.Meta.Name, err)
	case keys.Len() == 0:
		what = fmt.Sprintf("keys of %s would move to other partitions; how many is not known, because none was seen since the server started", t.Meta.Name)
	default:
		what = fmt.Sprintf("%d of %d recent keys of %s (%d%%) would move to other partitions, out of order with their earlier records",
			moved, keys.Len(), t.Meta.Name, (200*moved+keys.Len())/(2*keys.Len()))
	}
	return errcode.New(errcode.BadSetting, what, "add the setting accept_reorder=true to accept that")
}

// moved counts the keys that would get another partition with the plan next.
func (b *Broker) moved(ctx context.Context, t *Topic, next partition.Plan, keys *partition.Keys) (int, error) {
	then := &Topic{}
	var err error
	if then.Plan, err = partition.NewEvaluator(next); err != nil {
		return 0, err
	}
	if next.Kind == partition.KindCalled {
		then.remote = b.newRemotePartitioner(t.Meta.Name, next)
	}
	from, to := make([]partition.ID, keys.Len()), make([]partition.ID, keys.Len())
	if err := t.partitionsOf(ctx, keys, from); err != nil {
		return 0, err
	}
	if err := then.partitionsOf(ctx, keys, to); err != nil {
		return 0, err
	}
	n := 0
	for i := range from {
		if from[i] != to[i] {
			n++
		}
	}
	return n, nil
}
