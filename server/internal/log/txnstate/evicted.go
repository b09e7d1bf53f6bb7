package txnstate

import (
	"encoding/json"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// endedBelow returns the last markers below an offset. It leaves out a producer with two later markers, of which the
// first is committed.
func endedBelow(all map[int64]ending, end record.Offset) map[int64]ending {
	older := make(map[int64]ending)
	for id, e := range all {
		switch {
		case e.Offset < end:
			older[id] = e
		case e.Prior.Offset < end && e.Prior != (priorEnding{}):
			older[id] = ending{Serial: e.Prior.Serial, Epoch: e.Prior.Epoch, Offset: e.Prior.Offset, Milli: e.Milli}
		}
	}
	return older
}

// LastMarkers encodes the last marker of each producer below an offset. They must outlast an eviction, so that late
// batches and markers have no effect.
func (t *Tracker) LastMarkers(end record.Offset) ([]byte, error) {
	var older map[int64]ending
	err := t.inspect(func(s *state) { older = endedBelow(s.Ended, end) })
	if len(older) == 0 {
		return nil, err
	}
	return json.Marshal(older)
}

// addEvicted gives a state without markers those that precede the local log.
func (t *Tracker) addEvicted(s *state) error {
	if t.opt.Evicted == nil || len(s.Ended) > 0 {
		return nil
	}
	text, err := t.opt.Evicted()
	if len(text) == 0 {
		return err
	}
	var saved map[int64]ending
	err = json.Unmarshal(text, &saved)
	s.Ended = endedBelow(saved, s.End)
	return err
}
