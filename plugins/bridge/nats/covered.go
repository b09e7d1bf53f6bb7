package nats

import (
	"context"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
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

// inheritance is what the bridge has stored as other users.
type inheritance struct {
	stored   []uint64 // by partition, the sequence up to which it has all messages
	untraced uint64   // the last sequence that it may have stored with another placement
}

// oldestOf returns the sequence up to which an import has stored the messages of all partitions.
func oldestOf(p bridging.Progress) uint64 {
	used := p.Positions
	if n := int(p.Placement.Partitions); n > 0 && n < len(used) {
		used = used[:n]
	}
	return p.Floor + slices.MinFunc(used, sequence.Position.Compare).Count
}

// inherited returns which messages the bridge has stored as other users. It may
// leave out those up to after. Other producers can write such positions, too. So these count only for messages that
// the bridge can have received: up to Unsure, from its consumer, or from an earlier consumer.
func (s *streamSession) inherited(ctx context.Context, state *bridging.State, after uint64) (inheritance, error) {
	all := inheritance{stored: make([]uint64, len(state.Positions))}
	for _, other := range state.Others {
		if len(other.Positions) != len(all.stored) {
			continue
		}
		common, err := s.lastInCommon(ctx, other, after)
		if err != nil {
			return all, err
		}
		last := min(common.sequence, s.past.last)
		if common.milli > s.consumer.Created.UnixMilli() {
			last = min(last, max(state.Import.Unsure, s.consumer.Delivered.Stream))
		}
		oldest := oldestOf(other)
		for id, position := range other.Positions {
			stored := other.Floor + position.Count
			if other.Placement != state.Import.Placement {
				stored = oldest
				all.untraced = max(all.untraced, last)
			}
			all.stored[id] = max(all.stored[id], min(last, stored))
		}
	}
	return all, nil
}

// has reports whether a position covers a message of a partition.
func (d *destination) has(id plan.ID, sequence uint64) bool {
	return sequence <= max(d.sequenceAt(d.positions[id]), d.inherited.stored[id])
}
