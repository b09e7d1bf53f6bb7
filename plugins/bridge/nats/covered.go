package nats

import (
	"context"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/request/bridging"
	"github.com/trunkline-mq/trunkline/internal/sequence"
	plan "github.com/trunkline-mq/trunkline/protocol/partition"
)

// newestOf returns the last message that an import has handled. Without a batch, the time is only an upper bound.
func newestOf(p bridging.Progress) stamp {
	newest := slices.MaxFunc(p.Positions, sequence.Position.Compare)
	if newest.Count == 0 {
		return stamp{p.Floor, p.FloorMilli}
	}
	return stamp{p.Floor + newest.Count, newest.Milli}
}

// lastInCommon returns the last message that the stream has in common with the progress of an import. That is the newest
// one, unless the stream has gone back. Messages that use a sequence again are later than the newest one, so this needs
// neither a record nor a certain message. The result is zero if no message after a sequence is known to be in common.
func (s *streamSession) lastInCommon(ctx context.Context, p bridging.Progress, after uint64) (stamp, error) {
	newest := newestOf(p)
	if newest.sequence <= after {
		return stamp{}, nil
	}
	state, err := s.streamState(ctx)
	if err != nil {
		return stamp{}, err
	}
	after = max(after, max(state.FirstSeq, 1)-1)
	last := min(newest.sequence, state.LastSeq)
	hasGoneBack := last < newest.sequence
	var found stamp
	for count := uint64(1); found.sequence == 0 && last > after; count *= 8 {
		count = min(count, last-after)
		for m, err := range s.between(ctx, last-count+1, last) {
			if err != nil {
				return stamp{}, err
			}
			milli := sequence.ClampMilli(m.time.UnixMilli())
			if milli <= newest.milli {
				found = stamp{m.sequence, milli}
			} else {
				hasGoneBack = true
			}
		}
		last -= count
	}
	switch {
	case found.sequence == newest.sequence && found != newest && newest.sequence > p.Floor: // the clock has gone back, too
		return stamp{}, nil
	case hasGoneBack:
		return found, nil
	}
	return newest, nil
}

// inherited returns, by partition, the sequence up to which the bridge has stored the messages as another user. It may
// leave out those up to after. Other producers can write such positions, too. So these count only for messages that
// the bridge can have received: up to Unsure, from its consumer, or from an earlier consumer.
func (s *streamSession) inherited(ctx context.Context, state *bridging.State, after uint64) ([]uint64, error) {
	all := make([]uint64, len(state.Positions))
	for _, other := range state.Others {
		if len(other.Positions) != len(all) {
			continue
		}
		common, err := s.lastInCommon(ctx, other, after)
		if err != nil {
			return nil, err
		}
		last := min(common.sequence, s.past.last)
		if common.milli > s.consumer.Created.UnixMilli() {
			last = min(last, max(state.Import.Unsure, s.consumer.Delivered.Stream))
		}
		for id, position := range other.Positions {
			all[id] = max(all[id], min(last, other.Floor+position.Count))
		}
	}
	return all, nil
}

// has reports whether a position covers a message of a partition.
func (d *destination) has(id plan.ID, sequence uint64) bool {
	return sequence <= max(d.sequenceAt(d.positions[id]), d.inherited[id])
}
