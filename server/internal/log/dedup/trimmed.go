package dedup

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/msgid"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

// A work queue deletes a record soon after its acknowledgement, and its id must last for the whole window. So the ids
// of records that are about to be deleted are appended to the file <topic id>/<partition>.trimmed-1, whose suffix is
// the version of the format. Integers are big-endian:
//
//	0                16       24
//	+----------------+--------+--------------------------------------+
//	| hash of the id | offset | timestamp of the record, in ms       |
//	+----------------+--------+--------------------------------------+
//
// There is no checksum: a damaged hash matches no id. Only committed records are deleted, so no truncation of the log
// concerns the file. Saving a snapshot before each trim was rejected, because it writes all ids each time.
const entryBytes = 32

// entry is the id of a record.
type entry struct {
	id     msgid.ID
	offset record.Offset
	ms     int64
}

func (e entry) append(dst []byte) []byte {
	be := binary.BigEndian
	return be.AppendUint64(be.AppendUint64(append(dst, e.id[:]...), uint64(e.offset)), uint64(e.ms))
}

func entryAt(b []byte) entry {
	return entry{msgid.ID(b), record.Offset(binary.BigEndian.Uint64(b[16:])), int64(binary.BigEndian.Uint64(b[24:]))}
}

// timeAtMost returns the time of the record, or now if that is earlier.
func (e entry) timeAtMost(now time.Time) time.Time {
	return time.UnixMilli(min(max(e.ms, 0), now.UnixMilli()))
}

func (t *Tracker) trimmedFile() string { return t.opt.Path("trimmed-1") }

func (t *Tracker) lockTrimmed(ctx context.Context) error {
	select {
	case t.trimMu <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (t *Tracker) unlockTrimmed() { <-t.trimMu }

// KeepIDs saves the ids of the records below an offset that are within the window. After a timeout, the next call
// continues where this call has stopped.
func (t *Tracker) KeepIDs(ctx context.Context, l Log, to record.Offset) error {
	if t.opt.Window() == 0 || t.noIDs.Load() {
		return nil
	}
	if end, ok := ctx.Deadline(); ok { // the trim needs the other half
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(end)/2)
		defer cancel()
	}
	from := t.idsKept.Load()
	next, err := t.saveIDs(ctx, l, min(*from, to), to)
	t.idsKept.CompareAndSwap(from, &next) // unless Drop has reset it
	return err
}

// readTrimmed returns the saved ids of the records in [from, end) that are within the window, in order.
func (t *Tracker) readTrimmed(from, end record.Offset) (all []entry) {
	if t.opt.Dir.Path == "" {
		return nil
	}
	b, err := vfs.ReadFile(t.opt.Dir.FS, t.trimmedFile())
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		t.opt.Logger.Warn("ids of trimmed records cannot be read; their retries are stored again", "partition", t.opt.Name.Address(), "err", err)
	}
	for since := time.Now().Add(-t.opt.Window()).UnixMilli(); len(b) >= entryBytes; b = b[entryBytes:] {
		if e := entryAt(b); from <= e.offset && e.offset < end && e.ms >= since && e.id != (msgid.ID{}) {
			all = append(all, e)
		}
	}
	slices.SortStableFunc(all, func(a, b entry) int { return cmp.Compare(a.offset, b.offset) })
	return slices.Compact(all) // a trim that has failed saves its ids twice
}

// appendTrimmed adds entries durably.
func (t *Tracker) appendTrimmed(ids []byte) error {
	if len(ids) == 0 {
		return nil
	}
	return t.opt.WriteUrgent(func() error { return t.writeTrimmed(ids) })
}

// writeTrimmed appends to the file. If the oldest entry has been expired for a whole window, it writes a new file.
func (t *Tracker) writeTrimmed(ids []byte) error {
	file := t.trimmedFile()
	f, err := t.opt.Dir.FS.Open(file, vfs.Write)
	if err == nil {
		defer func() { _ = f.Close() }() // Sync reports the errors
		var first [entryBytes]byte
		_, readErr := f.ReadAt(first[:], 0)
		size, err := f.Size()
		if age := time.Since(time.UnixMilli(entryAt(first[:]).ms)); err == nil && readErr == nil && age.Abs() < 2*t.opt.Window() {
			if _, err := f.WriteAt(ids, size/entryBytes*entryBytes); err != nil { // it replaces a torn entry
				return errors.Join(err, f.Truncate(size)) // the trim needs a part of the reserve too
			}
			return f.Sync()
		}
	}
	var kept []byte
	for _, e := range t.readTrimmed(0, math.MaxInt64) {
		e.ms = e.timeAtMost(time.Now()).UnixMilli()
		kept = e.append(kept)
	}
	return datadir.WritePartitionFile(t.opt.Dir.FS, file, append(kept, ids...))
}

// exportMax is the largest number of ids in the result of Export: 8 MiB.
const exportMax = 1 << 18

// Export returns the first saved ids of the records in [from, end), for a replica that has never had these records.
func (t *Tracker) Export(ctx context.Context, from, end record.Offset) (ids []byte, _ error) {
	if err := t.lockTrimmed(ctx); err != nil {
		return nil, err
	}
	defer t.unlockTrimmed()
	all := t.readTrimmed(from, end)
	for _, e := range all[:min(len(all), exportMax)] {
		ids = e.append(ids)
	}
	return ids, nil
}

// Import saves a result of Export that is not empty, and returns the offset after its last record. The next rebuild
// uses the ids.
func (t *Tracker) Import(ctx context.Context, ids []byte) (next record.Offset, _ error) {
	if len(ids) == 0 || len(ids)%entryBytes != 0 {
		return 0, fmt.Errorf("the ids of trimmed records have %d bytes", len(ids))
	}
	if err := t.lockTrimmed(ctx); err != nil {
		return 0, err
	}
	defer t.unlockTrimmed()
	if t.opt.Dir.Path != "" {
		if err := t.appendTrimmed(ids); err != nil { // the replica must go on, because its restart frees space
			t.opt.Logger.Warn("ids of trimmed records were not saved; if this replica leads, their retries are stored again",
				"partition", t.opt.Name.Address(), "err", err)
		}
	}
	return entryAt(ids[len(ids)-entryBytes:]).offset + 1, nil
}
