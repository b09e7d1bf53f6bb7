package dedup

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/trunkline-mq/trunkline/internal/vfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Dir is the directory with the snapshots of a broker. With the zero Dir, nothing is saved.
//
// A partition has the files <topic id>/<partition>.0 and .1, which are written in turn. So one remains after a crash
// during a write, and usually after a truncation of the log.
type Dir struct {
	FS   vfs.FS
	Path string
}

// Slots is the number of files that are written in turn.
const Slots = 2

// TransactionsFile returns a file for the checkpoints of package txnstate. It is deleted with the snapshots.
func (d Dir) TransactionsFile(p storage.Partition, slot int) string {
	return filepath.Join(d.Path, p.TopicID, fmt.Sprintf("%d.transactions.%d", p.ID, slot))
}

func (d Dir) file(p storage.Partition, slot int) string {
	return filepath.Join(d.Path, p.TopicID, fmt.Sprintf("%d.%d", p.ID, slot))
}

// Remove deletes the snapshots of a topic whose partitions are closed.
func (d Dir) Remove(topicID string) error {
	if d.Path == "" || topicID == "" {
		return nil
	}
	return d.FS.RemoveAll(filepath.Join(d.Path, topicID))
}

// RemovePartition deletes the files of a partition whose log is closed.
func (d Dir) RemovePartition(p storage.Partition) error {
	if d.Path == "" {
		return nil
	}
	err := errors.Join(d.FS.RemoveAll(d.trimmedFile(p)), d.FS.RemoveAll(d.positionsFile(p)), d.FS.RemoveAll(d.evictedPath(p)))
	for slot := range Slots {
		err = errors.Join(err, d.FS.RemoveAll(d.file(p, slot)), d.FS.RemoveAll(d.TransactionsFile(p, slot)))
	}
	return err
}

// Retain deletes the snapshots of all topics except the given ones. It keeps names that are no topic ids.
func (d Dir) Retain(topicIDs map[string]bool) error {
	if d.Path == "" {
		return nil
	}
	entries, err := d.FS.ReadDir(d.Path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		if id, bad := hex.DecodeString(e.Name()); bad == nil && len(id) == 16 && !topicIDs[e.Name()] {
			err = errors.Join(err, d.Remove(e.Name()))
		}
	}
	return err
}

// A snapshot has this format. Integers are big-endian. crc is the CRC-32C of everything after it.
//
//	0     4         8             16             20    24          28
//	+-----+---------+-------------+--------------+-----+-----------+----------------+-------------+
//	| crc | version | the last batch:                  | length of | sequence.Table | msgid.Index |
//	|     | = 1     | next offset | leader epoch | crc | the table |                |             |
//	+-----+---------+-------------+--------------+-----+-----------+----------------+-------------+
//
// A snapshot of another version is ignored, so the migration is a rebuild from the log.
var header = Header{Version: 1, Bytes: 28}

func (s *State) encode() []byte {
	be := binary.BigEndian
	b := s.Producers.Encode(make([]byte, header.Bytes, int64(header.Bytes)+s.saved))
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
	last := BatchID{record.Offset(be.Uint64(b[8:])), record.Epoch(be.Uint32(b[16:])), be.Uint32(b[20:])}
	s := &State{end: last.Next, last: last, saved: int64(len(b))}
	return s, errors.Join(s.Producers.Decode(table), s.IDs.Decode(ids))
}

// save writes a snapshot. After a failure, the next rebuild reads more of the log.
func (t *Tracker) save(s *State) {
	if t.opt.Dir.Path == "" || s.unsaved == 0 {
		return
	}
	b := s.encode()
	file := t.opt.Dir.file(t.opt.Name, s.slot)
	s.unsaved = 0
	s.saved = int64(len(b))
	if err := t.opt.Watch(func() error { return t.opt.Dir.WriteUnsynced(file, b) }); err != nil {
		t.opt.Logger.Warn("snapshot of producers and ids was not saved; will retry", "partition", t.opt.Name.Address(), "err", err)
		return
	}
	s.slot = (s.slot + 1) % Slots
}

// restore returns the newest snapshot that matches the log, or nil. It deletes those that do not match.
func (t *Tracker) restore(ctx context.Context, l Log) (newest *State, _ error) {
	for slot := 0; slot < Slots && t.opt.Dir.Path != ""; slot++ {
		file := t.opt.Dir.file(t.opt.Name, slot)
		b, err := vfs.ReadFile(t.opt.Dir.FS, file)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		var s *State
		if err == nil {
			s, err = decode(b)
		}
		matches := false
		if err != nil {
			t.opt.Logger.Warn("snapshot of producers and ids is unusable; reading the log instead", "file", file, "err", err)
		} else if matches, err = s.matches(ctx, l); err != nil {
			return nil, err
		}
		switch {
		case !matches:
			_ = t.opt.Dir.FS.Remove(file) // if it stays, it is checked again
		case newest == nil || s.end > newest.end:
			newest = s
			s.slot = (slot + 1) % Slots
		}
	}
	return newest, nil
}

// matches reports whether the log has the last batch of the state, or what the cleaner has left of it.
func (s *State) matches(ctx context.Context, l Log) (found bool, err error) {
	if l.Stats().LogStart < s.end && s.end <= l.End() {
		err = l.Scan(ctx, s.end-1, s.end, func(b record.Batch) { found = s.last.Matches(b) })
	}
	return found, err
}
