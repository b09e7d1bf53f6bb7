package nats

import (
	"context"
	"fmt"
	"slices"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	plan "github.com/trunkline-mq/trunkline/protocol/partition"
)

// destination is a topic to which a session imports a stream.
type destination struct {
	bridging.Import // Producer is 0 if the server keeps no positions

	topic      string
	state      bridging.State // when the session has opened the topic
	plan       *plan.Evaluator
	aliases    []string // of the bridge in the topic's records
	appendTime bool
	positions  []sequence.Position // by partition; used by the writer
	inherited  inheritance
	handover   *handover // nil: the positions are valid for all later messages
}

// positionOf returns the position of a message, whose sequence is after floor.
func positionOf(m stamp, floor uint64) sequence.Position {
	return sequence.Position{Count: m.sequence - floor, Milli: m.milli}
}

func (d *destination) sequenceAt(p sequence.Position) uint64 { return d.Floor + p.Count }

// oldest returns the sequence up to which the topic had all its messages when it was opened.
func (d *destination) oldest() uint64 {
	return oldestOf(bridging.Progress{Placement: d.Placement, Floor: d.Floor, Positions: d.state.Positions})
}

// newest returns the sequence of the last message that it had then.
func (d *destination) newest() uint64 {
	if d.handover != nil {
		return d.handover.next.Floor
	}
	return d.sequenceAt(slices.MaxFunc(d.state.Positions, sequence.Position.Compare))
}

// destination returns an open topic with the positions of the import.
func (s *streamSession) destination(ctx context.Context, topic string, to *target) (*destination, error) {
	if d := s.destinations[topic]; d != nil {
		return d, nil
	}
	evaluator, err := plan.NewEvaluator(to.plan)
	if err != nil { // only the server knows this kind
		evaluator, err = plan.NewEvaluator(plan.Plan{Version: to.plan.Version, Kind: plan.KindCalled, Partitions: to.plan.Partitions})
	}
	if err != nil {
		return nil, fmt.Errorf("topic %s: %w", topic, err)
	}
	d := &destination{topic: topic, plan: evaluator, appendTime: to.appendTime, aliases: []string{s.records.self}}
	d.Unsure = s.past.last
	d.state.Positions = make([]sequence.Position, to.plan.Partitions)
	err = s.loadPositions(ctx, d, to)
	if err == nil {
		d.inherited, err = s.inherited(ctx, &d.state, d.oldest())
	}
	if err != nil {
		return nil, err
	}
	d.positions = slices.Clone(d.state.Positions)
	s.destinations[topic] = d
	return d, nil
}

// loadPositions reads the positions of the import. It begins new ones if there are none, or if they mean something else:
// the stream is another one or has gone back, or messages now go to other partitions. A handover can delay that.
func (s *streamSession) loadPositions(ctx context.Context, d *destination, to *target) error {
	err := d.adopt(s.states.load(ctx, d.topic))
	if err != nil {
		return err
	}
	d.aliases = s.bridge.aliases(s.records.self, d.state.Clusters)
	info := s.stream.CachedInfo()
	placement := bridging.Placement{Kind: to.plan.Kind, Partitions: to.plan.Partitions, Partitioner: to.partitioner, Reorders: to.plan.Reorders, Key: s.in.Key}
	next := bridging.Import{
		Stream:    info.Created.UnixNano(),
		Placement: placement,
		Floor:     max(info.State.FirstSeq, 1) - 1,
		Unsure:    s.past.last,
		Restored:  d.Restored,
	}
	var valid uint64 // the present positions apply to the messages up to this sequence
	if d.Producer != 0 && d.Stream == next.Stream {
		var hasGoneBack bool
		valid, hasGoneBack, err = s.followRollback(ctx, d, &next)
		if err != nil || !hasGoneBack && d.Placement == next.Placement {
			return err
		}
		next.Unsure = max(next.Unsure, valid)
		if hasGoneBack {
			next.Floor = max(next.Floor, min(valid, d.oldest()))
			next.Untraced = min(d.Untraced, valid)
		} else {
			next.Floor = d.oldest()
			next.Untraced = d.Untraced
			next.LastLetter = d.LastLetter
		}
	}
	if d.Producer == 0 && len(d.state.Clusters) > 0 { // the backup is older than the positions
		next.Restored = s.records.fixed != "" || s.consumer.Delivered.Consumer > 0
	}
	if !next.Restored {
		next.Floor = max(next.Floor, s.settled.Load())
	}
	now, err := s.streamState(ctx)
	if err != nil {
		return err
	}
	next.FloorMilli = now.LastTime.UnixMilli()
	if valid > next.Floor {
		former := d.formerPlan(next.Placement)
		if former != nil {
			next.Floor = valid
			return s.beginHandover(d, former, next)
		}
		next.Untraced = max(next.Untraced, valid)
	}
	return d.adopt(s.states.store(ctx, d.topic, &d.state, bridging.Flow{Import: &next}))
}

// raiseFloor begins new positions if the next message of a destination is too far from its floor.
func (s *streamSession) raiseFloor(ctx context.Context, d *destination, m *source) error {
	if d.Producer == 0 || m.sequence-d.Floor <= sequence.CountMax {
		return nil
	}
	err := s.writer.flush(ctx)
	if err != nil {
		return err
	}
	next := bridging.Import{
		Stream: d.Stream, Placement: d.Placement, Floor: m.sequence - 1,
		FloorMilli: m.time.UnixMilli(), Unsure: d.Unsure, Restored: d.Restored,
	}
	err = d.adopt(s.states.store(ctx, d.topic, &d.state, bridging.Flow{Import: &next}))
	d.positions = slices.Clone(d.state.Positions)
	return err
}

// adopt takes the server's answer as the state of the destination.
func (d *destination) adopt(state bridging.State, err error) error {
	d.state = state
	if err != nil || state.Import == nil {
		return err
	}
	if len(state.Positions) != int(d.plan.Plan().Partitions) {
		return errReplaced(d.topic)
	}
	d.Import = *state.Import
	return nil
}

// streamState returns the present state of the stream.
func (s *streamSession) streamState(ctx context.Context) (*jetstream.StreamState, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	info, err := s.stream.Info(ctx)
	if err != nil {
		return nil, fmt.Errorf("stream %s: %w", s.in.Stream, err)
	}
	return &info.State, nil
}
