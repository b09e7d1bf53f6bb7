package dedup

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/log/derived"
)

// The position of an import must outlast its batches. So before a trim, the newest deleted batch of each import is noted
// in the file <topic id>/<partition>.positions-1, whose suffix is the version of the format. Integers are big-endian,
// and crc is the CRC-32C of the rest of the entry:
//
//	0     4        8             16            24
//	+-----+--------+-------------+-------------+----------+
//	| crc | count  | producer id | base offset | time     |
//	+-----+--------+-------------+-------------+----------+
//
// The file is created early, padded with zeros, and overwritten in place. So a trim needs no free space. No entry spans
// two sectors.
const markBytes = 32

// marksMax is the number of entries from which those of ended imports are replaced.
const marksMax = 128

// trimmedMarks is the content of that file.
type trimmedMarks struct {
	mu       iolock.Mutex          // held while the file is read or written
	loaded   bool                  // guarded by mu
	marks    []sequence.ImportMark // guarded by mu
	unsaved  bool                  // guarded by mu; the last write has failed
	reserved atomic.Bool           // the file is known to exist
}

func (t *Tracker) positionsFile() string { return t.opt.Path("positions-1") }

func encodeMarks(marks []sequence.ImportMark) []byte {
	be := binary.BigEndian
	all := make([]byte, len(marks)*markBytes)
	for i, m := range marks {
		b := all[i*markBytes:][:markBytes]
		be.PutUint32(b[4:], uint32(m.Position.Count))
		be.PutUint64(b[8:], uint64(m.Producer))
		be.PutUint64(b[16:], uint64(m.Base))
		be.PutUint64(b[24:], uint64(m.Position.Milli))
		be.PutUint32(b, derived.Checksum(b))
	}
	return all
}

// decodeMarks leaves damaged entries out.
func decodeMarks(b []byte) (marks []sequence.ImportMark) {
	for be := binary.BigEndian; len(b) >= markBytes; b = b[markBytes:] {
		if be.Uint32(b) == derived.Checksum(b[:markBytes]) {
			position := sequence.Position{Count: uint64(be.Uint32(b[4:])), Milli: int64(be.Uint64(b[24:]))}
			marks = append(marks, sequence.ImportMark{Producer: int64(be.Uint64(b[8:])), Base: record.Offset(be.Uint64(b[16:])), Position: position})
		}
	}
	return marks
}

func (t *Tracker) hasImports() bool { return t.opt.Imports != nil && len(t.opt.Imports()) > 0 }

func (t *Tracker) isImport(id int64) bool {
	if t.opt.Imports == nil {
		return false
	}
	_, ok := t.opt.Imports()[id]
	return ok
}

func (t *Tracker) loadMarksLocked() error {
	if t.positions.loaded || t.opt.Dir.Path == "" {
		return nil
	}
	b, err := vfs.ReadFile(t.opt.Dir.FS, t.positionsFile())
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("read the positions of imports: %w", err)
	}
	t.positions.marks = decodeMarks(b)
	t.positions.loaded = true
	return nil
}

func (t *Tracker) saveMarksLocked() error {
	if t.opt.Dir.Path == "" {
		return nil
	}
	content := make([]byte, max(len(t.positions.marks), marksMax)*markBytes)
	copy(content, encodeMarks(t.positions.marks))
	err := overwrite(t.opt.Dir.FS, t.positionsFile(), content)
	t.positions.unsaved = err != nil
	if err != nil {
		return fmt.Errorf("save the positions of imports: %w", err)
	}
	return nil
}

func overwrite(fsys vfs.FS, file string, content []byte) error {
	f, err := fsys.Open(file, vfs.Write)
	if err != nil {
		return datadir.WritePartitionFile(fsys, file, content)
	}
	_, err = f.WriteAt(content, 0)
	return errors.Join(err, f.Truncate(int64(len(content))), f.Sync(), f.Close())
}

// reserveMarks creates the file if the topic has imports. After a failure, the next append retries.
func (t *Tracker) reserveMarks() {
	if t.opt.Dir.Path == "" || t.positions.reserved.Load() || !t.hasImports() {
		return
	}
	t.positions.mu.Lock()
	defer t.positions.mu.Unlock()
	_, err := vfs.ReadFile(t.opt.Dir.FS, t.positionsFile())
	if errors.Is(err, fs.ErrNotExist) {
		err = t.saveMarksLocked()
	}
	t.positions.reserved.Store(err == nil)
}

// KeepPositions saves the positions in the batches below an offset. After an error, these must not be deleted.
func (t *Tracker) KeepPositions(ctx context.Context, l Log, to record.Offset) error {
	marks, err := t.marksBelow(ctx, l, to)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if err != nil { // a trim must be able to remove unreadable records
		t.opt.Logger.Warn("positions of imports were not read; their last messages may be stored again", "partition", t.opt.Name.Address(), "err", err)
	}
	if len(marks) == 0 {
		return nil
	}
	return t.keepMarks(marks)
}

// marksBelow returns marks that include the newest one of each import below an offset. It may lack an import with
// sequence.BatchesMax later batches. Only the last of these can be uncommitted, so the others keep the position.
func (t *Tracker) marksBelow(ctx context.Context, l Log, to record.Offset) (marks []sequence.ImportMark, err error) {
	if t.hasImports() {
		_ = t.Await(l, ctx.Done()) // without a state, all deleted batches are read
	}
	from := l.Stats().LogStart
	if s := t.state.Load(); s != nil {
		from = max(from, record.Offset(s.marksEnd.Load()))
		if known := s.marks.Load(); known != nil {
			marks = slices.Clone(*known)
		}
	}
	if t.hasImports() && from < to {
		var rest sequence.Table
		err = l.Scan(ctx, from, to, func(b record.Batch) {
			if sequence.IsImport(b.ProducerID()) {
				rest.Add(b, time.Time{})
			}
		})
		marks = append(marks, rest.Marks()...)
	}
	return slices.DeleteFunc(marks, func(m sequence.ImportMark) bool { return m.Base >= to }), err
}

func (t *Tracker) keepMarks(marks []sequence.ImportMark) error {
	kept := &t.positions
	kept.mu.Lock()
	defer kept.mu.Unlock()
	err := t.loadMarksLocked()
	if err != nil {
		return err
	}
	changed := kept.unsaved
	for _, m := range marks {
		i := slices.IndexFunc(kept.marks, func(k sequence.ImportMark) bool { return k.Producer == m.Producer })
		if i >= 0 && kept.marks[i].Base >= m.Base {
			continue
		}
		if i < 0 && len(kept.marks) >= marksMax {
			i = slices.IndexFunc(kept.marks, func(k sequence.ImportMark) bool { return !t.isImport(k.Producer) })
		}
		if i < 0 {
			kept.marks = append(kept.marks, m)
		} else {
			kept.marks[i] = m
		}
		changed = true
	}
	if changed {
		return t.saveMarksLocked()
	}
	return nil
}

// addTrimmedMarks completes a state that was read from the log.
func (t *Tracker) addTrimmedMarks(s *State) error {
	saved, err := t.ExportPositions()
	s.tableMu.Lock()
	defer s.tableMu.Unlock()
	for _, m := range decodeMarks(saved) {
		if m.Base < s.end {
			s.Producers.AddMark(m, time.Now())
		}
	}
	s.shareMarks()
	s.marksEnd.Store(int64(s.end))
	return err
}

func (s *State) shareMarks() { s.marks.Store(new(s.Producers.Marks())) }

// ExportPositions returns the saved positions, for a replica that has never had their batches.
func (t *Tracker) ExportPositions() ([]byte, error) {
	t.positions.mu.Lock()
	defer t.positions.mu.Unlock()
	err := t.loadMarksLocked()
	return encodeMarks(t.positions.marks), err
}

// ImportPositions replaces the saved positions by a result of ExportPositions. The next rebuild uses them.
func (t *Tracker) ImportPositions(positions []byte) error {
	marks := decodeMarks(positions)
	if len(marks)*markBytes != len(positions) {
		return fmt.Errorf("%d bytes are not valid import positions", len(positions))
	}
	t.positions.mu.Lock()
	defer t.positions.mu.Unlock()
	if len(marks) > 0 { // also if they are known: the file is deleted when a replica leaves its broker
		t.positions.marks = marks
		t.positions.loaded = true
		return t.saveMarksLocked()
	}
	return nil
}
