package nats

import (
	"context"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
)

// followRollback reports whether the stream has gone back from the positions of a destination. They are valid for the
// messages up to the returned sequence. It adjusts next.Unsure.
func (s *streamSession) followRollback(ctx context.Context, d *destination, next *bridging.Import) (uint64, bool, error) {
	after := s.settled.Load()
	if d.Restored {
		after = 0
	}
	if d.newest() <= after {
		return d.newest(), false, nil
	}
	common, err := s.lastInCommon(ctx, d.state.Progress(), after)
	if err != nil || common.sequence == d.newest() {
		return d.newest(), false, err
	}
	if d.appendTime { // a search would take an old record for the new message with its sequence
		next.Unsure = common.sequence
	}
	if common.sequence == 0 {
		return 0, true, nil
	}
	differs, err := s.differsFromRecord(ctx, d, common)
	if err != nil || differs {
		return 0, true, err
	}
	return common.sequence, true, nil
}

// differsFromRecord reports whether a destination has the sequence of a message only with another time. Then the clock
// has gone back with the stream, and only the records show which messages are old.
func (s *streamSession) differsFromRecord(ctx context.Context, d *destination, m stamp) (differs bool, _ error) {
	if d.appendTime {
		return false, nil
	}
	searched := *d
	searched.Unsure = m.sequence
	defer delete(s.past.topics, d.topic) // the next search has another Unsure
	end, err := s.past.since(ctx, &searched, time.UnixMilli(m.milli))
	if err != nil {
		return false, err
	}
	for stored := range end.stored {
		if stored == m {
			return false, nil
		}
		differs = differs || stored.sequence == m.sequence
	}
	return differs, nil
}
