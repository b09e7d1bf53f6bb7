package filelog

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"sort"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// indexes describes a segment's two index files. The files are only caches. An entry is used only after its batch was
// checked, and damaged files are built again.
type indexes struct {
	offsets, times int64                   // number of valid entries in the files
	last           kafkalog.IndexEntry     // the newest offset entry, if any
	stamped        int64                   // time in the newest time entry; or noTime
	latest         kafkalog.TimeIndexEntry // the latest known timestamp in the segment; noTime: unknown
	pending        []storage.Entry         // entries from the core that are not in the files yet
	// broken means that the files are useless and will be built again from the segment.
	broken bool
}

// noTime stands for a missing timestamp.
const noTime = -1

func noIndexes() indexes {
	return indexes{stamped: noTime, latest: kafkalog.TimeIndexEntry{MaxTimestamp: noTime}}
}

// contradicts reports whether the batch b proves that x.latest is wrong.
func (x *indexes) contradicts(b record.Batch) bool {
	return b.LastOffset() == x.latest.Last && b.MaxTimestamp() != x.latest.MaxTimestamp && x.latest.MaxTimestamp != noTime
}

// pendingMax limits the entries that wait to be written to the files. Further ones are dropped, which only makes a
// lookup slower.
const pendingMax = 1 << 14

func (x *indexes) note(entries []storage.Entry) {
	room := max(0, pendingMax-len(x.pending))
	x.pending = append(x.pending, entries[:min(room, len(entries))]...)
}

// pendingFloor returns the newest pending entry below off.
func (x *indexes) pendingFloor(off record.Offset) (kafkalog.IndexEntry, bool) {
	at := sort.Search(len(x.pending), func(i int) bool { return x.pending[i].Last >= off })
	if at == 0 {
		return kafkalog.IndexEntry{}, false
	}
	return kafkalog.IndexEntry{Last: x.pending[at-1].Last, Position: x.pending[at-1].Position}, true
}

func indexPath(dir string, base record.Offset) string {
	return filepath.Join(dir, kafkalog.IndexName(base))
}

func timeIndexPath(dir string, base record.Offset) string {
	return filepath.Join(dir, kafkalog.TimeIndexName(base))
}

// indexer writes a segment's index files by Kafka's rules. A batch gets an entry if more than indexInterval bytes have
// passed since the last entry. At each entry, the latest timestamp is added to the time index if it is new. It is added
// once more when the segment is sealed. The files are exactly as long as their entries.
type indexer struct {
	disk disk
	dir  string
	base record.Offset
	x    indexes
	// bytes is the number of bytes since the batch of the last entry began.
	bytes         int64
	offsets, time []byte        // encoded entries that are not in the files yet
	next          record.Offset // offset after the last batch that fill has read
}

// indexInterval is Kafka's index.interval.bytes.
const indexInterval = kafkalog.IndexIntervalBytes

// batch processes the header of the segment's next batch, and adds an index entry if one is due.
func (w *indexer) batch(b record.Batch, position int64) {
	last := b.LastOffset()
	if t := b.MaxTimestamp(); t > w.x.latest.MaxTimestamp {
		w.x.latest = kafkalog.TimeIndexEntry{MaxTimestamp: t, Last: last}
	}
	if w.bytes > indexInterval {
		w.add(kafkalog.IndexEntry{Last: last, Position: position})
	}
	w.bytes += int64(b.Size())
}

// entry adds an entry that the core has made by the same rule. It ignores one that already exists.
func (w *indexer) entry(e storage.Entry) {
	if e.MaxTimestamp > w.x.latest.MaxTimestamp && e.MaxOffset >= w.base && e.MaxOffset <= e.Last {
		w.x.latest = kafkalog.TimeIndexEntry{MaxTimestamp: e.MaxTimestamp, Last: e.MaxOffset}
	}
	if e.Position == 0 || w.x.offsets > 0 && (e.Last <= w.x.last.Last || e.Position <= w.x.last.Position) {
		return
	}
	w.add(kafkalog.IndexEntry{Last: e.Last, Position: e.Position})
}

// add appends an offset entry, and a time entry if the latest timestamp is new. It leaves out an entry that Kafka's
// format cannot express.
func (w *indexer) add(e kafkalog.IndexEntry) {
	offsets, err := kafkalog.AppendIndexEntry(w.offsets, w.base, e)
	if err != nil {
		return
	}
	w.offsets, w.x.last, w.bytes = offsets, e, 0
	w.x.offsets++
	w.stamp()
}

// stamp appends the latest timestamp to the time index if it is new.
func (w *indexer) stamp() {
	if w.x.latest.MaxTimestamp <= w.x.stamped {
		return
	}
	times, err := kafkalog.AppendTimeIndexEntry(w.time, w.base, w.x.latest)
	if err != nil {
		return
	}
	w.time, w.x.stamped = times, w.x.latest.MaxTimestamp
	w.x.times++
}

// flush writes new entries to the files and removes everything after them. If sync is true, the content is then
// durable, but not the files' names.
func (w *indexer) flush(sync bool) error {
	at := w.x.offsets*kafkalog.IndexEntryBytes - int64(len(w.offsets))
	err := w.disk.extend(indexPath(w.dir, w.base), at, w.offsets, sync)
	if err == nil {
		at = w.x.times*kafkalog.TimeIndexEntryBytes - int64(len(w.time))
		err = w.disk.extend(timeIndexPath(w.dir, w.base), at, w.time, sync)
	}
	w.offsets, w.time = w.offsets[:0], w.time[:0]
	return err
}

// errIndexShort means that an index file became shorter than it was.
var errIndexShort = errors.New("index file is shorter than its entries")

// extend writes b to a file, starting at a given position, and removes everything after it. It creates the file if
// needed.
func (d disk) extend(path string, at int64, b []byte, sync bool) (err error) {
	if len(b) == 0 && !sync {
		if info, err := d.fs.Stat(path); err == nil && info.Size == at || at == 0 && errors.Is(err, fs.ErrNotExist) {
			return nil
		}
	}
	f, err := d.fs.Open(path, vfs.Write)
	if errors.Is(err, fs.ErrNotExist) {
		f, err = d.fs.Open(path, vfs.Create)
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if info.Size < at {
		return fmt.Errorf("%s: %w: %d bytes of %d", path, errIndexShort, info.Size, at)
	}
	if info.Size > at {
		if err := f.Truncate(at); err != nil {
			return err
		}
	}
	if len(b) > 0 {
		if _, err := f.WriteAt(b, at); err != nil {
			return err
		}
	}
	if !sync {
		return nil
	}
	return f.Sync()
}

// removeIndexes removes a segment's index files, if they exist.
func (d disk) removeIndexes(dir string, base record.Offset) error {
	return errors.Join(d.removeQuietly(indexPath(dir, base)), d.removeQuietly(timeIndexPath(dir, base)))
}

// loadIndexes reads the index files that an earlier process has written. Valid entries are in order, below the offset
// next and below the position size. loadIndexes stops at the first invalid entry. The result includes the latest
// timestamp up to the last entry. Missing files count as empty.
//
// The files are not synced while the segment is written, so one may have lost more entries than the other. Both can be
// trusted up to the last offset entry that is not above the newest time entry. The newest time entry before that place
// has the latest timestamp of the segment so far.
func (d disk) loadIndexes(dir string, base record.Offset, size int64, next record.Offset) indexes {
	x := noIndexes()
	var newest kafkalog.TimeIndexEntry
	d.eachTime(dir, base, func(e kafkalog.TimeIndexEntry) bool {
		if e.Last >= next {
			return false
		}
		newest = e
		return true
	})
	d.eachOffset(dir, base, func(e kafkalog.IndexEntry) bool {
		if e.Last > newest.Last || e.Last >= next || e.Position >= size {
			return false
		}
		x.offsets++
		x.last = e
		return true
	})
	if x.offsets == 0 {
		return noIndexes()
	}
	d.eachTime(dir, base, func(e kafkalog.TimeIndexEntry) bool {
		if e.Last > x.last.Last {
			return false
		}
		x.times++
		x.latest, x.stamped = e, e.MaxTimestamp
		return true
	})
	if x.times == 0 {
		return noIndexes()
	}
	return x
}

// eachOffset passes the entries of an offset index to use. It stops at an entry that is out of order, or when use
// returns false.
func (d disk) eachOffset(dir string, base record.Offset, use func(kafkalog.IndexEntry) bool) {
	last := kafkalog.IndexEntry{Last: base - 1}
	d.each(indexPath(dir, base), kafkalog.IndexEntryBytes, func(raw []byte) bool {
		e, err := kafkalog.ParseIndexEntry(raw, base)
		if err != nil || e.Last <= last.Last || e.Position <= last.Position {
			return false
		}
		last = e
		return use(e)
	})
}

func (d disk) eachTime(dir string, base record.Offset, use func(kafkalog.TimeIndexEntry) bool) {
	last := kafkalog.TimeIndexEntry{MaxTimestamp: noTime, Last: base - 1}
	d.each(timeIndexPath(dir, base), kafkalog.TimeIndexEntryBytes, func(raw []byte) bool {
		e, err := kafkalog.ParseTimeIndexEntry(raw, base)
		if err != nil || e.MaxTimestamp <= last.MaxTimestamp || e.Last <= last.Last {
			return false
		}
		last = e
		return use(e)
	})
}

// entriesAtOnce is how many entries are read at a time.
const entriesAtOnce = 4096

// each passes the complete entries of an index file to use, until that returns false. An unreadable file counts as
// empty, because an index can be built again.
func (d disk) each(path string, size int64, use func([]byte) bool) {
	f, err := d.fs.Open(path, vfs.Read)
	if err != nil {
		return
	}
	defer func() { _ = f.Close() }() // only read
	buf := make([]byte, entriesAtOnce*size)
	for at := int64(0); ; at += int64(len(buf)) {
		n, err := f.ReadAt(buf, at)
		if err != nil && !errors.Is(err, io.EOF) {
			return
		}
		for raw := buf[:n]; int64(len(raw)) >= size; raw = raw[size:] {
			if !use(raw[:size]) {
				return
			}
		}
		if n < len(buf) {
			return
		}
	}
}

// sealedIndexes reads only the last entries of a sealed segment's indexes. It trusts the others, because the files were
// synced before the recovery point moved past the segment.
func (d disk) sealedIndexes(dir string, g storage.Segment) (indexes, error) {
	x := noIndexes()
	raw, n, err := d.lastEntry(indexPath(dir, g.Base), kafkalog.IndexEntryBytes)
	if err != nil {
		return x, err
	}
	if x.offsets = n; n > 0 {
		if x.last, err = kafkalog.ParseIndexEntry(raw, g.Base); err != nil {
			return x, err
		}
	}
	if raw, n, err = d.lastEntry(timeIndexPath(dir, g.Base), kafkalog.TimeIndexEntryBytes); err != nil {
		return x, err
	}
	if n == 0 {
		return x, fmt.Errorf("%w: no time of a sealed segment", kafkalog.ErrIndex)
	}
	x.times = n
	if x.latest, err = kafkalog.ParseTimeIndexEntry(raw, g.Base); err != nil {
		return x, err
	}
	x.stamped = x.latest.MaxTimestamp
	if x.offsets > 0 && (x.last.Last >= g.Next || x.last.Position >= g.Size || x.last.Position == 0) || x.latest.Last >= g.Next {
		return x, fmt.Errorf("%w: its last entry lies outside the segment", kafkalog.ErrIndex)
	}
	return x, nil
}

// lastEntry returns the last entry of an index file and the number of entries.
func (d disk) lastEntry(path string, size int64) ([]byte, int64, error) {
	f, err := d.fs.Open(path, vfs.Read)
	if err != nil {
		return nil, 0, err
	}
	defer func() { _ = f.Close() }() // only read
	info, err := f.Stat()
	if err != nil || info.Size == 0 {
		return nil, 0, err
	}
	if info.Size%size != 0 {
		return nil, 0, fmt.Errorf("%w: %d bytes", kafkalog.ErrIndex, info.Size)
	}
	raw := make([]byte, size)
	if _, err := f.ReadAt(raw, info.Size-size); err != nil {
		return nil, 0, err
	}
	return raw, info.Size / size, nil
}

// floor returns the last entry below off among the first n entries of an offset index. It uses binary search.
func (d disk) floor(dir string, base, off record.Offset, n int64) (kafkalog.IndexEntry, bool) {
	if n == 0 {
		return kafkalog.IndexEntry{}, false
	}
	f, err := d.fs.Open(indexPath(dir, base), vfs.Read)
	if err != nil {
		return kafkalog.IndexEntry{}, false // the search starts at the beginning of the segment
	}
	defer func() { _ = f.Close() }() // only read
	raw := make([]byte, kafkalog.IndexEntryBytes)
	entry := func(i int) (e kafkalog.IndexEntry, ok bool) {
		if k, _ := f.ReadAt(raw, int64(i)*kafkalog.IndexEntryBytes); k < len(raw) {
			return e, false
		}
		e, err := kafkalog.ParseIndexEntry(raw, base)
		return e, err == nil
	}
	at := sort.Search(int(n), func(i int) bool {
		e, ok := entry(i)
		return !ok || e.Last >= off
	})
	if at == 0 {
		return kafkalog.IndexEntry{}, false
	}
	return entry(at - 1)
}

// timesAround searches the first n entries of a time index. It returns the last entry that is older than ms and the
// first one that is not, as far as they exist.
func (d disk) timesAround(dir string, base record.Offset, ms, n int64) (around []kafkalog.TimeIndexEntry, err error) {
	if n == 0 {
		return nil, nil
	}
	f, err := d.fs.Open(timeIndexPath(dir, base), vfs.Read)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }() // only read
	raw := make([]byte, kafkalog.TimeIndexEntryBytes)
	entry := func(i int) (e kafkalog.TimeIndexEntry) {
		k, failed := f.ReadAt(raw, int64(i)*kafkalog.TimeIndexEntryBytes)
		if k == len(raw) {
			e, failed = kafkalog.ParseTimeIndexEntry(raw, base)
		}
		err = errors.Join(err, failed)
		return e
	}
	at := sort.Search(int(n), func(i int) bool { return entry(i).MaxTimestamp >= ms })
	for i := max(0, at-1); i <= at && i < int(n); i++ {
		around = append(around, entry(i))
	}
	return around, err
}
