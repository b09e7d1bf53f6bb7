package nats

import (
	"context"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
	plan "github.com/trunkline-mq/trunkline/protocol/partition"
)

// handover delays new positions while only the former ones show which messages are stored. The messages up to next.Floor
// keep the former producer, key and plan. It is not stored, because each session derives it from the positions.
type handover struct {
	records *recorder // with the former key
	next    bridging.Import
	plan    *plan.Evaluator // for next
}

// formerPlan returns the plan to which the positions of a destination belong, or nil if it cannot be evaluated.
func (d *destination) formerPlan(now bridging.Placement) *plan.Evaluator {
	now.Key = d.Placement.Key
	if now == d.Placement {
		return d.plan
	}
	former := plan.Plan{Version: d.plan.Plan().Version, Kind: d.Placement.Kind, Partitions: d.Placement.Partitions}
	if former.Partitions == 1 { // all kinds have the same result
		former.Kind = plan.KindMurmur2
	}
	evaluator, err := plan.NewEvaluator(former)
	if err != nil || former.Kind == plan.KindCalled || former.Partitions > now.Partitions {
		return nil
	}
	return evaluator
}

func (s *streamSession) beginHandover(d *destination, former *plan.Evaluator, next bridging.Import) error {
	in := *s.in
	in.Key = d.Placement.Key
	records, err := newRecorder(&in)
	if err != nil {
		return err
	}
	records.self = s.records.self
	d.handover = &handover{records: records, next: next, plan: d.plan}
	d.plan = former
	return nil
}

// finishHandover begins the new positions if a message is the first one that needs them.
func (s *streamSession) finishHandover(ctx context.Context, d *destination, m *source) error {
	h := d.handover
	if h == nil || m.sequence <= h.next.Floor {
		return nil
	}
	err := s.writer.flush(ctx)
	if err != nil {
		return err
	}
	d.handover = nil
	d.plan = h.plan
	h.next.Restored = d.Restored
	err = d.adopt(s.states.store(ctx, d.topic, &d.state, bridging.Flow{Import: &h.next}))
	if err != nil {
		return err
	}
	delete(s.past.topics, d.topic) // the next search has another Unsure
	d.positions = slices.Clone(d.state.Positions)
	d.inherited, err = s.inherited(ctx, &d.state, d.Floor)
	return err
}
