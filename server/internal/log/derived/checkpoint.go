package derived

import (
	"context"
	"errors"
	"io/fs"
	"strconv"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Log is the log of a replica, including the records above the high watermark.
type Log interface {
	End() record.Offset
	Stats() logio.Stats
}

// Scan calls visit for the batches of a Log with records in [from, end).
type Scan func(ctx context.Context, from, end record.Offset, visit func(record.Batch)) error

// BatchID identifies a batch, and with it the log up to there: a leader writes each offset once in its epoch.
type BatchID struct {
	Next  record.Offset
	Epoch record.Epoch
	CRC   uint32
}

// BatchIDOf returns the id of a batch.
func BatchIDOf(b record.Batch) BatchID { return BatchID{b.NextOffset(), b.Epoch(), b.CRC()} }

// Precedes reports whether the log has this batch directly before end, or what the cleaner has left of it.
func (id BatchID) Precedes(ctx context.Context, end record.Offset, l Log, scan Scan) (found bool, err error) {
	if l.Stats().LogStart < end && end <= l.End() {
		err = scan(ctx, end-1, end, func(b record.Batch) {
			found = BatchIDOf(b) == id || b.Epoch() == id.Epoch && b.Count() <= b.LastDelta()
		})
	}
	return found, err
}

// Slots is the number of files that are written in turn.
const Slots = 2

// UnsavedBytesMax is how much is usually appended between two checkpoints. A rebuild reads about as much.
const UnsavedBytesMax = 64 << 20

// Rotation describes the checkpoints of one state.
type Rotation struct {
	SavedBytes   int64 // size of the newest checkpoint; 0: there is none
	UnsavedBytes int64 // size of the batches that the state has got since then
	slot         int   // the file for the next checkpoint
}

// Checkpoints saves and restores the states of type S. It is immutable.
type Checkpoints[S any] struct {
	Title  string // names a checkpoint in log messages
	Prefix string // precedes the slot in the suffix of a file
	Decode func(file []byte) (*S, error)
	// DeletesUnusable makes Restore delete the files that it cannot read or decode.
	DeletesUnusable bool
}

// Path returns the file of a slot.
func (c Checkpoints[S]) Path(f *Files, slot int) string { return f.Path(c.Prefix + strconv.Itoa(slot)) }

// Save writes a checkpoint if the log has grown since the last one, unless encode returns nil. After a failure, the next
// rebuild reads more of the log.
func (c Checkpoints[S]) Save(f *Files, r *Rotation, encode func() []byte) {
	if f.Dir.Path == "" || r.UnsavedBytes == 0 {
		return
	}
	content := encode()
	if content == nil {
		return
	}
	r.UnsavedBytes = 0
	r.SavedBytes = int64(len(content))
	if err := f.writeUnsynced(c.Path(f, r.slot), content); err != nil {
		f.Logger.Warn(c.Title+" was not saved; will retry", "partition", f.Name.Address(), "err", err)
		return
	}
	r.slot = (r.slot + 1) % Slots
}

// ReplaceAll durably writes a checkpoint to all slots, so that no rebuild begins with an older one.
func (c Checkpoints[S]) ReplaceAll(f *Files, content []byte) error {
	for slot := 0; slot < Slots && f.Dir.Path != ""; slot++ {
		if err := f.replace(c.Path(f, slot), content); err != nil {
			return err
		}
	}
	return nil
}

// Verdict is what Restore does with a checkpoint.
type Verdict uint8

// The verdicts.
const (
	Skip   Verdict = iota
	Use            // it matches the log, and is the newest so far
	Delete         // it must not be used later either
)

// Restore returns the state of the checkpoint that judge selects, or nil. judge also gets its last selection, which may
// be nil. Only an error of judge ends the search.
func (c Checkpoints[S]) Restore(f *Files, judge func(s, newest *S) (Verdict, error)) (newest *S, r Rotation, _ error) {
	for slot := 0; slot < Slots && f.Dir.Path != ""; slot++ {
		file := c.Path(f, slot)
		content, err := vfs.ReadFile(f.Dir.FS, file)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		var s *S
		if err == nil {
			s, err = c.Decode(content)
		}
		if err != nil {
			f.Logger.Warn(c.Title+" is unusable; reading the log instead", "file", file, "err", err)
			if c.DeletesUnusable {
				_ = f.Dir.FS.Remove(file) // if it stays, it is checked again
			}
			continue
		}
		switch verdict, err := judge(s, newest); {
		case err != nil:
			return nil, Rotation{}, err
		case verdict == Delete:
			_ = f.Dir.FS.Remove(file) // otherwise one of the next two checkpoints replaces it
		case verdict == Use:
			newest = s
			r = Rotation{SavedBytes: int64(len(content)), slot: (slot + 1) % Slots}
		}
	}
	return newest, r, nil
}
