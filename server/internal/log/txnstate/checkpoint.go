package txnstate

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"math"

	"github.com/trunkline-mq/trunkline/internal/vfs"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/log/dedup"
)

// A checkpoint has this format. Integers are big-endian. crc is the CRC-32C of everything after it.
//
//	0     4             8                  12
//	+-----+-------------+------------------+---------------+--------------------------------------+
//	| crc | version = 1 | length of state  | state as JSON | hidden offsets: removal.Feed.Whole   |
//	+-----+-------------+------------------+---------------+--------------------------------------+
//
// A checkpoint of another version is ignored, so the migration is a rebuild from the log.
var header = dedup.Header{Version: 1, Bytes: 12}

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

// checkpoints describes the two files of a replica, which are written in turn as those of dedup.Dir are.
type checkpoints struct {
	slot    int   // the file for the next checkpoint
	saved   int64 // size of the newest one; 0: there is none
	unsaved int64 // bytes of the log after it
}

// A checkpoint is due after unsavedBytesMax, if the log has also grown by growthMin times the size of the last one.
const unsavedBytesMax, growthMin = 64 << 20, 16

func (c *checkpoints) isDue() bool { return c.unsaved >= max(unsavedBytesMax, growthMin*c.saved) }

// Save writes a checkpoint if the log has grown since the last one. The caller holds Options.Writer.
func (t *Tracker) Save() {
	var b []byte
	if t.opt.Dir.Path == "" || t.files.unsaved == 0 || t.inspect(func(s *state) { b = s.encode() }) != nil {
		return
	}
	file := t.opt.Dir.TransactionsFile(t.opt.Name, t.files.slot)
	t.files.unsaved = 0
	t.files.saved = int64(len(b))
	if err := t.opt.Watch(func() error { return t.opt.Dir.WriteUnsynced(file, b) }); err != nil {
		t.opt.Logger.Warn("checkpoint of transactions was not saved; will retry", "partition", t.opt.Name.Address(), "err", err)
		return
	}
	t.files.slot = (t.files.slot + 1) % dedup.Slots
}

// ForgetAborted drops the aborted transactions below an offset, and durably replaces both checkpoints. So no later
// state needs a marker below that offset. The caller holds Options.Writer.
func (t *Tracker) ForgetAborted(below record.Offset) error {
	var b []byte
	err := t.inspect(func(s *state) {
		s.forgetAborted(below)
		b = s.encode()
	})
	for slot := 0; slot < dedup.Slots && err == nil && t.opt.Dir.Path != ""; slot++ {
		err = t.opt.Watch(func() error {
			return datadir.WritePartitionFile(t.opt.Dir.FS, t.opt.Dir.TransactionsFile(t.opt.Name, slot), b)
		})
	}
	return err
}

// restore returns the newest checkpoint that matches the log, or an empty state that ends where reading must begin.
func (t *Tracker) restore(ctx context.Context, l Log) (newest draft) {
	for slot := 0; slot < dedup.Slots && t.opt.Dir.Path != ""; slot++ {
		file := t.opt.Dir.TransactionsFile(t.opt.Name, slot)
		b, err := vfs.ReadFile(t.opt.Dir.FS, file)
		var s *state
		if err == nil {
			s, err = decode(b)
		}
		switch {
		case errors.Is(err, fs.ErrNotExist):
		case err != nil:
			t.opt.Logger.Warn("checkpoint of transactions is unusable; reading the log instead", "file", file, "err", err)
		case s.End > l.End() && l.Stats().Down == nil: // it could match later, although the new batches are cleaned differently
			_ = t.opt.Dir.FS.Remove(file) // otherwise one of the next two checkpoints replaces it
		case (newest.state == nil || s.End > newest.End) && s.matches(ctx, l):
			newest = draft{s, checkpoints{slot: (slot + 1) % dedup.Slots, saved: int64(len(b))}}
		}
	}
	if newest.state == nil {
		end := l.End()                                      // first, because Expect precedes the append
		from := min(end, record.Offset(t.floor.Load())) - 1 // a checkpoint needs the id of its last batch
		newest.state = newState(max(from, l.Stats().LogStart))
	}
	return newest
}

// matches reports whether the log has the last batch of the state, and no records that the state has forgotten.
func (s *state) matches(ctx context.Context, l Log) (found bool) {
	if start := l.Stats().LogStart; s.Start <= start && start < s.End && s.End <= l.End() {
		_ = l.ScanAll(ctx, s.End-1, s.End, func(b record.Batch) { found = s.Last.Matches(b) }) // the rebuild meets the error again
	}
	return found
}
