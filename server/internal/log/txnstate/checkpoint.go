package txnstate

import (
	"context"
	"encoding/json"
	"errors"
	"math"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/derived"
)

// A checkpoint has this format. Integers are big-endian. crc is the CRC-32C of everything after it.
//
//	0     4             8                  12
//	+-----+-------------+------------------+---------------+--------------------------------------+
//	| crc | version = 1 | length of state  | state as JSON | hidden offsets: removal.Feed.Whole   |
//	+-----+-------------+------------------+---------------+--------------------------------------+
//
// A checkpoint of another version is ignored, so the migration is a rebuild from the log.
var header = derived.Header{Version: 1, Bytes: 12}

func (s *state) encode() []byte {
	text, _ := json.Marshal(s) // numbers and present times: this cannot fail
	b := s.hidden.Whole(append(make([]byte, header.Bytes), text...))
	header.Seal(b, len(text))
	return b
}

func decode(b []byte) (*state, error) {
	text, hidden, err := header.Split(b)
	if err != nil {
		return nil, err
	}
	s := newState(0)
	err = errors.Join(json.Unmarshal(text, s), s.hidden.Apply(hidden))
	s.hidden = s.hidden.Fork(math.MaxInt64) // copies may have later changes of the stored run
	return s, err
}

// checkpoints are the files <topic id>/<partition>.transactions.0 and .1.
var checkpoints = derived.Checkpoints[state]{Title: "checkpoint of transactions", Prefix: "transactions.", Decode: decode}

// A checkpoint is due after derived.UnsavedBytesMax, if the log has also grown by growthMin times the size of the last one.
const growthMin = 16

func (t *Tracker) isCheckpointDue() bool {
	return t.files.UnsavedBytes >= max(derived.UnsavedBytesMax, growthMin*t.files.SavedBytes)
}

// Save writes a checkpoint if the log has grown since the last one. The caller holds Options.Writer.
func (t *Tracker) Save() {
	checkpoints.Save(&t.opt.Files, &t.files, func() (b []byte) {
		_ = t.inspect(func(s *state) { b = s.encode() }) // without a state, nothing is saved
		return b
	})
}

// ForgetAborted drops the aborted transactions below an offset, and durably replaces both checkpoints. So no later
// state needs a marker below that offset. The caller holds Options.Writer.
func (t *Tracker) ForgetAborted(below record.Offset) error {
	var b []byte
	err := t.inspect(func(s *state) {
		s.forgetAborted(below)
		b = s.encode()
	})
	if err != nil {
		return err
	}
	return checkpoints.ReplaceAll(&t.opt.Files, b)
}

// restore returns the newest checkpoint that matches the log, or an empty state that ends where reading must begin.
func (t *Tracker) restore(ctx context.Context, l Log) (newest draft) {
	newest.state, newest.files, _ = checkpoints.Restore(&t.opt.Files, func(s, best *state) (derived.Verdict, error) {
		switch {
		case s.End > l.End() && l.Stats().Down == nil: // it could match later, although the new batches are cleaned differently
			return derived.Delete, nil
		case (best == nil || s.End > best.End) && s.matches(ctx, l):
			return derived.Use, nil
		}
		return derived.Skip, nil
	})
	if newest.state == nil {
		end := l.End()                                      // first, because Expect precedes the append
		from := min(end, record.Offset(t.floor.Load())) - 1 // a checkpoint needs the id of its last batch
		newest.state = newState(max(from, l.Stats().LogStart))
	}
	return newest
}

// matches reports whether the log has the last batch of the state, and no records that the state has forgotten.
func (s *state) matches(ctx context.Context, l Log) (found bool) {
	if s.Start <= l.Stats().LogStart {
		found, _ = s.Last.Precedes(ctx, s.End, l, l.ScanAll) // the rebuild meets the error again
	}
	return found
}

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
	if len(s.Ended) > 0 {
		return nil
	}
	summary, err := t.opt.Evicted.Load()
	if len(summary.Markers) == 0 {
		return err
	}
	var saved map[int64]ending
	err = json.Unmarshal(summary.Markers, &saved)
	s.Ended = endedBelow(saved, s.End)
	return err
}
