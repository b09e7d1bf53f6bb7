package dedup

import (
	"context"
	"encoding/binary"
	"errors"

	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/derived"
)

// A snapshot has this format. Integers are big-endian. crc is the CRC-32C of everything after it.
//
//	0     4         8             16             20    24          28
//	+-----+---------+-------------+--------------+-----+-----------+----------------+-------------+
//	| crc | version | the last batch:                  | length of | sequence.Table | msgid.Index |
//	|     | = 1     | next offset | leader epoch | crc | the table |                |             |
//	+-----+---------+-------------+--------------+-----+-----------+----------------+-------------+
//
// A snapshot of another version is ignored, so the migration is a rebuild from the log.
var header = derived.Header{Version: 1, Bytes: 28}

func (s *State) encode() []byte {
	be := binary.BigEndian
	b := s.Producers.Encode(make([]byte, header.Bytes, int64(header.Bytes)+s.files.SavedBytes))
	tableBytes := len(b) - header.Bytes
	be.PutUint64(b[8:], uint64(s.last.Next))
	be.PutUint32(b[16:], uint32(s.last.Epoch))
	be.PutUint32(b[20:], s.last.CRC)
	b = s.IDs.Encode(b)
	header.Seal(b, tableBytes)
	return b
}

func decode(b []byte) (*State, error) {
	table, ids, err := header.Split(b)
	if err != nil {
		return nil, err
	}
	be := binary.BigEndian
	last := derived.BatchID{Next: record.Offset(be.Uint64(b[8:])), Epoch: record.Epoch(be.Uint32(b[16:])), CRC: be.Uint32(b[20:])}
	s := &State{end: last.Next, last: last}
	return s, errors.Join(s.Producers.Decode(table), s.IDs.Decode(ids))
}

// snapshots are the files <topic id>/<partition>.0 and .1.
var snapshots = derived.Checkpoints[State]{Title: "snapshot of producers and ids", Decode: decode, DeletesUnusable: true}

func (t *Tracker) save(s *State) { snapshots.Save(&t.opt.Files, &s.files, s.encode) }

// restore returns the newest snapshot that matches the log, or nil. It deletes those that do not match.
func (t *Tracker) restore(ctx context.Context, l Log) (*State, error) {
	s, files, err := snapshots.Restore(&t.opt.Files, func(s, newest *State) (derived.Verdict, error) {
		switch matches, err := s.last.Precedes(ctx, s.end, l, l.Scan); {
		case err != nil:
			return derived.Skip, err
		case !matches:
			return derived.Delete, nil
		case newest == nil || s.end > newest.end:
			return derived.Use, nil
		}
		return derived.Skip, nil
	})
	if s != nil {
		s.files = files
	}
	return s, err
}

// ProducersBelow returns derived.Summary.Producers for the log below an offset. It is safe for concurrent use. It does
// not wait for the owner, because retention can delete records during an append.
func (t *Tracker) ProducersBelow(ctx context.Context, l Log, end record.Offset) ([]byte, error) {
	s := t.state.Load()
	for ; s == nil; s = t.state.Load() {
		if err := t.Await(l, ctx.Done()); err != nil {
			return nil, err
		}
	}
	s.tableMu.Lock()
	older := State{Producers: s.Producers.Below(end), end: record.Offset(s.marksEnd.Load())}
	s.tableMu.Unlock()
	if older.end < end { // the owner has not added the last batches yet
		if err := t.catchUp(ctx, &older, l); err != nil {
			return nil, err
		}
		older.Producers = older.Producers.Below(end)
	}
	return older.Producers.Encode(nil), nil
}

// catchUp works like State.catchUp, but also adds the producers of batches that were deleted before s got them.
func (t *Tracker) catchUp(ctx context.Context, s *State, l Log) error {
	if start := l.Stats().LogStart; s.end < start {
		s.end = start
		if err := t.addEvicted(s); err != nil {
			return err
		}
	}
	return s.catchUp(ctx, l)
}

// addEvicted gives a state the producers before its end. It ignores a summary that ends earlier, because outdated
// sequence numbers would refuse correct batches.
func (t *Tracker) addEvicted(s *State) error {
	summary, err := t.opt.Evicted.Load()
	if len(summary.Producers) == 0 || summary.End < s.end {
		return err
	}
	var saved sequence.Table
	err = saved.Decode(summary.Producers)
	s.tableMu.Lock()
	defer s.tableMu.Unlock()
	s.Producers = saved.Below(s.end)
	s.Producers.Pinned = t.isPinned
	s.marksEnd.Store(int64(s.end))
	return err
}
