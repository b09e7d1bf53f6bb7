package nats

import (
	"context"
	"slices"

	plan "github.com/trunkline-mq/trunkline/protocol/partition"
)

// span has the sequences [first, next) of a stream.
type span struct{ first, next uint64 }

func covers(spans []span, sequence uint64) bool {
	return slices.ContainsFunc(spans, func(s span) bool { return s.first <= sequence && sequence < s.next })
}

// covered returns the messages up to a position, if the consumer still needs an acknowledgement for it. The stream must
// have the position's message with the same time, because it may have used the sequences again.
func (s *streamSession) covered(ctx context.Context, floor, position uint64) (found span, _ error) {
	last := floor + position>>timeBits
	if last <= max(floor, s.settled.Load()) || last > s.past.last {
		return found, nil
	}
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	for m, err := range s.between(ctx, last, last) {
		if err != nil {
			return found, err
		}
		if m.sequence == last && uint16(m.time.UnixMilli()) == uint16(position) {
			found = span{floor + 1, last + 1}
		}
	}
	return found, nil
}

// inherit finds the messages that the bridge has stored in a destination as another user. Every producer can write such
// positions. So they count only up to Unsure, like the records that past finds.
func (s *streamSession) inherit(ctx context.Context, d *destination) error {
	d.inherited = make(map[plan.ID][]span)
	for _, other := range d.state.Others {
		for id, position := range other.Positions {
			found, err := s.covered(ctx, other.Floor, position)
			if err != nil {
				return err
			}
			d.inherited[plan.ID(id)] = append(d.inherited[plan.ID(id)], found)
		}
	}
	return nil
}

// has reports whether a position covers a message of a partition.
func (d *destination) has(id plan.ID, sequence uint64) bool {
	if sequence <= d.sequenceAt(d.positions[id]) {
		return true
	}
	return sequence <= d.Unsure && covers(d.inherited[id], sequence)
}
