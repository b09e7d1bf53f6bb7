package subjectindex

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
	"github.com/trunkline-mq/trunkline/server/internal/log/subjectlist"
)

const (
	// rangeRecords is the number of offsets in a file. A tail needs 8 bytes for each, and its subjects.
	rangeRecords = 1 << 18
	// unsavedBytesMax limits how much of the log a server reads again after a crash.
	unsavedBytesMax = 256 << 20
)

// errClosed is returned after the Set was closed or the topic was deleted.
var errClosed = errors.New("subject index is closed")

// errMoved means that the log was truncated during a search. The search must start again.
var errMoved = errors.New("log was truncated; search again")

// Index finds the records of one partition by subject. Its methods are safe for concurrent use.
type Index struct {
	part    *commitlog.Partition
	set     *Set
	dir     string        // of its files
	records record.Offset // offsets in a range

	updateMu chan struct{} // a lock whose holder reads the log and changes the tail and the files
	// These belong to the holder of updateMu.
	closed bool
	tails  uint64        // number of tails so far
	cuts   uint64        // how often indexed records were truncated
	oldest record.Offset // there is no file of a range below

	truncations atomic.Uint64        // those of the partition that the index has followed
	cleaned     atomic.Int64         // the result of cleanedNow for which the files are valid
	tail        atomic.Pointer[tail] // the newest range; nil: the index is not open
	used        atomic.Bool          // since sweep was called
	evicted     atomic.Int64         // see floor

	pool   readerPool
	census atomic.Pointer[census] // nil: the subjects were not counted lately, or this is not the first partition

	lookState
}

// lookState belongs to the caller of look and sweep.
type lookState struct {
	known   record.Offset // high watermark at the last call of look
	indexed record.Offset // high watermark when new records were last indexed
	idle    int           // sweeps since the last use
	fault   string        // the last error
}

const (
	// busyRecords is the number of new records between two calls of look from which on the publishers need the processor
	// more than the index does.
	busyRecords = 10_000
	// behindMax is how far the index stays behind busy publishers. A read then waits for about half a second.
	behindMax = 1 << 20
)

// isBehind reports whether the last call of look has seen records that are to be indexed without a request.
func (x *Index) isBehind() bool {
	return x.known != x.indexed && x.part.RecordsSubjects() && !x.part.IsRemote()
}

// look indexes new records if this broker leads the partition, and removes files of deleted records.
func (x *Index) look(ctx context.Context) error {
	end := x.part.ReadBound()
	busy := end-x.known >= busyRecords && end-x.indexed < behindMax
	x.known = end
	if x.isBehind() && !busy {
		if _, err := x.catchUp(ctx); err != nil {
			return err
		}
		x.indexed = end
		x.used.Store(true)
	}
	if err := x.lock(ctx); err != nil {
		return err
	}
	defer x.unlock()
	if err := x.dropLostFloor(); err != nil {
		return err
	}
	x.raiseFloor(x.rangeOf(x.part.Tiering().EvictedBelow()).base)
	x.trim(x.indexedStart())
	return nil
}

// sweepSearches drops the Readers and the census that requests have not used for some calls.
func (x *Index) sweepSearches() {
	x.pool.sweep()
	if c := x.census.Load(); c != nil && c.idle.Add(1) >= idleSweeps {
		x.census.CompareAndSwap(c, nil)
	}
}

// sweep releases the memory of an index that was not used for some calls.
func (x *Index) sweep(ctx context.Context) error {
	x.idle++
	if x.used.Swap(false) {
		x.idle = 0
	}
	if x.idle < idleSweeps {
		return nil
	}
	if err := x.lock(ctx); err != nil {
		return err
	}
	defer x.unlock()
	return x.release(ctx)
}

// release saves the tail and removes it from memory. The caller holds updateMu.
func (x *Index) release(ctx context.Context) error {
	t := x.tail.Load()
	if t == nil {
		return nil
	}
	x.tail.Store(nil)
	return x.save(ctx, t)
}

// forget drops the range that contains off, the tail, and what Readers remember.
func (x *Index) forget(ctx context.Context, off record.Offset) {
	if off < x.floor() || x.lock(ctx) != nil {
		return
	}
	defer x.unlock()
	x.removeWrong(x.rangeOf(off).base)
	if t := x.tail.Load(); t != nil {
		x.cuts++
		x.tail.Store(x.newTail(t.base))
	}
}

// trim removes the files of deleted records. The caller holds updateMu.
func (x *Index) trim(start record.Offset) {
	for ; x.oldest+x.records <= start; x.oldest += x.records {
		x.remove(x.oldest)
	}
}

// start returns the first offset of the log.
func (x *Index) start() record.Offset { return x.part.Log().LogStart() }

// rangeOf returns the range that contains off.
func (x *Index) rangeOf(off record.Offset) span {
	base := off - off%x.records
	return span{base, base + x.records}
}

func (x *Index) path(base record.Offset) string {
	return filepath.Join(x.dir, fmt.Sprintf("%020d", base))
}

func (x *Index) file(base record.Offset) indexFile { return indexFile{x.set.fs, x.path(base)} }

// newest returns the tail, or nil if the index must be opened. complete reports whether the index has all records below
// the high watermark.
func (x *Index) newest() (t *tail, complete bool) {
	if x.isFloorLost() {
		return nil, false
	}
	truncations, cleaned := x.truncations.Load(), x.cleaned.Load() // before tail, because refresh stores them after tail
	t = x.tail.Load()
	return t, t != nil && truncations == x.part.Truncations() && cleaned == x.cleanedNow() && t.read() >= x.part.ReadBound()
}

// cleanedNow returns how far this broker has compacted the log by keys. With an error of the cleaner's state, or without
// a replica here, Reader.Missing finds the changes.
func (x *Index) cleanedNow() int64 {
	if x.part.HasRemovals() {
		return 0
	}
	p, _ := x.part.Progress()
	return int64(p.Cleaned)
}

// cleanedFile is the name of the file with Index.cleaned, as a decimal number. Without it, that is 0.
const cleanedFile = "cleaned"

// followCleaner removes all files unless they were written after the last compaction.
func (x *Index) followCleaner(cleaned int64) error {
	path := filepath.Join(x.dir, cleanedFile)
	text, _ := vfs.ReadFile(x.set.fs, path)
	if stored, _ := strconv.ParseInt(string(text), 10, 64); stored == cleaned {
		return nil
	}
	bases, err := x.files()
	if err != nil {
		return err
	}
	x.removeWrong(bases...)
	if vfs.MakeDirsVolatile(x.set.fs, x.dir) == nil {
		_ = indexFile{x.set.fs, path}.replace(strconv.AppendInt(nil, cleaned, 10)) // a failure only repeats the work
	}
	return nil
}

// catchUp indexes all records below the high watermark and returns the tail.
func (x *Index) catchUp(ctx context.Context) (*tail, error) {
	for {
		t, complete := x.newest()
		if complete {
			return t, nil
		}
		if err := x.advance(ctx); err != nil {
			return nil, err
		}
	}
}

// lock makes the caller the holder of updateMu.
func (x *Index) lock(ctx context.Context) error {
	select {
	case x.updateMu <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if x.closed {
		x.unlock()
		return errClosed
	}
	return nil
}

func (x *Index) unlock() { <-x.updateMu }

// advance indexes the next records: all of them, or those up to the end of a range.
func (x *Index) advance(ctx context.Context) error {
	if err := x.lock(ctx); err != nil {
		return err
	}
	defer x.unlock()
	if _, complete := x.newest(); complete { // another caller was faster
		return nil
	}
	if err := x.dropLostFloor(); err != nil {
		return err
	}
	t, err := x.refresh(ctx)
	if err != nil {
		return err
	}
	if err := x.read(ctx, t); err != nil {
		return err
	}
	if !t.full() && t.payload < unsavedBytesMax {
		return nil
	}
	if err := x.save(ctx, t); err != nil || !t.full() {
		return err
	}
	x.tail.Store(x.newTail(t.end))
	return nil
}

func (x *Index) emptyTail(off record.Offset) *tail {
	x.tails++
	t := &tail{span: x.rangeOf(off), id: x.tails, cuts: x.cuts}
	if before := x.tail.Load(); before != nil && before.full() { // the next range will probably be similar
		t.subjects = make([]tailSubject, 0, len(before.subjects))
		t.records = make([]tailRecord, 0, x.records)
	}
	t.numbers = make(map[string]int32, cap(t.subjects))
	t.next.Store(int64(t.base))
	return t
}

// newTail returns an empty tail for the range that contains off, which is read from its first record.
func (x *Index) newTail(off record.Offset) *tail {
	t := x.emptyTail(off)
	x.skipEvicted(t)
	t.skip(x.start())
	t.log = cursor.WithRemoved(x.part, t.read())
	return t
}

// refresh opens the index if necessary, and returns the tail without records that were truncated or deleted.
func (x *Index) refresh(ctx context.Context) (*tail, error) {
	t, truncations, start := x.tail.Load(), x.part.Truncations(), x.localStart()
	end, cut := x.part.TruncatedSince(x.truncations.Load())
	cleaned := x.cleanedNow()
	switch {
	case t == nil || cleaned != x.cleaned.Load():
		if cut || cleaned != x.cleaned.Load() {
			x.cuts++
		}
		err := x.followCleaner(cleaned)
		if err != nil {
			return nil, err
		}
		if t, err = x.open(ctx); err != nil {
			return nil, err
		}
	case cut && end < t.read():
		x.cuts++
		var wrong []record.Offset
		for base := t.base; base >= max(x.oldest, x.rangeOf(end).base); base -= x.records {
			wrong = append(wrong, base)
		}
		x.removeWrong(wrong...)
		t = x.newTail(end)
	case start > t.read():
		t = x.newTail(start)
	}
	x.trim(x.indexedStart())
	x.tail.Store(t)
	x.truncations.Store(truncations)
	x.cleaned.Store(cleaned)
	return t, nil
}

func (x *Index) remove(base record.Offset) { _ = x.set.fs.Remove(x.path(base)) }

// removeWrong removes files that are about records which the log does not have any more. After a power loss, they must not
// be there again beside newer files.
func (x *Index) removeWrong(bases ...record.Offset) {
	for _, base := range bases {
		x.remove(base)
	}
	if len(bases) == 0 {
		return
	}
	_ = x.set.fs.SyncDir(x.dir)
}

// read adds records to t until it is full or has all records below the high watermark. After a truncation, a trim or an
// eviction it may return early; then refresh must be called.
func (x *Index) read(ctx context.Context, t *tail) error {
	var r record.Record
	end := x.part.ReadBound()
	isTiered := x.part.IsTiered()
	for !t.full() {
		if isTiered && !t.log.IsInBatch() && t.read() < x.part.Tiering().EvictedBelow() {
			break
		}
		off, ok, err := t.log.Record(ctx, end, &r)
		switch {
		case err != nil:
			if again, err := x.pass(ctx, t, err); !again {
				return err
			}
		case !ok:
			t.skip(t.log.Offset())
			return nil
		case off >= t.end:
			t.skip(t.end)
		default:
			t.add(x.part.Subject(&r), off)
			t.payload += int64(len(r.Key) + len(r.Value))
		}
	}
	t.log.Release()
	return nil
}

// pass handles an error that reading the log has returned. It notes damaged records and returns true to continue behind
// them.
func (x *Index) pass(ctx context.Context, t *tail, err error) (again bool, _ error) {
	var damage *logio.CorruptError
	var truncated *commitlog.TruncatedError
	switch {
	case errors.As(err, &truncated), errors.Is(err, storage.ErrOffsetOutOfRange) && x.start() > t.read():
		return false, nil
	case errors.As(err, &damage):
		if off := max(damage.Offset, t.read()); off < t.end {
			t.add(nil, off)
		}
		t.log.Skip(ctx)
		t.skip(t.log.Offset())
		return true, nil
	}
	return false, err
}

// save writes the records that t has read to its file.
func (x *Index) save(ctx context.Context, t *tail) error {
	if t.unchanged || t.read() <= max(x.floor(), x.part.Tiering().EvictedBelow()) {
		return nil
	}
	last, err := x.batchBelow(ctx, t.read())
	switch {
	case err != nil && t.read() <= x.start(): // there are no records, or they were deleted
		return nil
	case err != nil:
		return err
	}
	if x.part.Truncations() != x.truncations.Load() {
		return nil // last may be another batch; refresh removes what was lost
	}
	if err := vfs.MakeDirsVolatile(x.set.fs, x.dir); err != nil {
		return fmt.Errorf("subject index of %s: %w", x.part.Name, err)
	}
	if err := x.file(t.base).replace(t.encode(last)); err != nil {
		return fmt.Errorf("subject index of %s: %w", x.part.Name, err)
	}
	t.payload, t.unchanged = 0, true
	return nil
}

// batchBelow identifies the last batch with a record below end. The result for a damaged batch is zero.
func (x *Index) batchBelow(ctx context.Context, end record.Offset) (batchID, error) {
	for {
		r, err := x.part.Records(ctx, end-1)
		if err == nil {
			var b record.Batch
			if b, err = r.Next(ctx, end); err == nil {
				defer r.Idle()
				return batchID{epoch: b.Epoch(), crc: b.CRC()}, nil
			}
			r.Idle()
		}
		var damage *logio.CorruptError
		switch {
		case errors.As(err, &damage):
			return batchID{}, nil
		case !errors.Is(err, logio.ErrMoved):
			return batchID{}, err
		}
	}
}

// open returns the tail as of the last run, if its file and the log still belong together. It removes files that are of
// no use. Missing and damaged files of complete ranges are built again when they are needed.
func (x *Index) open(ctx context.Context) (*tail, error) {
	bases, err := x.files()
	if err != nil {
		return nil, err
	}
	x.raiseFloor(x.part.Tiering().EvictedBelow())
	start, end := x.indexedStart(), x.part.ReadBound()
	x.oldest = x.rangeOf(start).base
	var last *header
	var wrong []record.Offset
	for _, base := range slices.Backward(bases) {
		h, err := x.file(base).header()
		if err != nil && !errors.Is(err, errUnusable) {
			return nil, err
		}
		usable := err == nil && h.base == base && !h.damaged && h.end > start && h.end <= end && x.restoreFloor(h)
		if usable && last == nil {
			id, err := x.batchBelow(ctx, h.end)
			if err != nil {
				return nil, err
			}
			usable = id == h.last
		}
		switch {
		case !usable:
			wrong = append(wrong, base)
		case last == nil:
			last = &h
		}
	}
	x.removeWrong(wrong...)
	if last == nil {
		return x.newTail(start), nil
	}
	if last.end == x.rangeOf(last.base).end {
		return x.newTail(last.end), nil
	}
	return x.load(last), nil
}

// files returns the bases of all index files, in ascending order.
func (x *Index) files() ([]record.Offset, error) {
	entries, err := x.set.fs.ReadDir(x.dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("subject index of %s: %w", x.part.Name, err)
	}
	var bases []record.Offset
	for _, e := range entries {
		if e.Name() == cleanedFile {
			continue
		}
		base, err := strconv.ParseInt(e.Name(), 10, 64)
		if err != nil || base < 0 || base%int64(x.records) != 0 {
			_ = x.set.fs.Remove(filepath.Join(x.dir, e.Name()))
			continue
		}
		bases = append(bases, record.Offset(base))
	}
	return bases, nil
}

// load returns the tail from its file, or an empty one if the file is damaged.
func (x *Index) load(h *header) *tail {
	var subjects [][]byte
	numbers := make([]int32, h.end-h.base) // 0: there is no record
	err := x.file(h.base).find(h.span, nil, func(subject []byte, records []uint32) {
		subjects = append(subjects, bytes.Clone(subject))
		for _, r := range records {
			numbers[r] = int32(len(subjects))
		}
	})
	if err != nil {
		x.set.log.Warn("subject index is built again", "partition", x.part.Name.Address(), "err", err)
		return x.newTail(h.base)
	}
	t := x.emptyTail(h.base)
	for i, n := range numbers {
		if n > 0 {
			t.add(subjects[n-1], h.base+record.Offset(i))
		}
	}
	t.skip(h.end)
	t.unchanged, t.log = true, cursor.WithRemoved(x.part, h.end)
	return t
}

// find calls visit for each subject in a complete range that f selects. It may return errMoved.
func (x *Index) find(ctx context.Context, s span, f subjectlist.Filter, visit subjectlist.Visitor) error {
	for {
		err := x.file(s.base).find(s, f, visit)
		if !errors.Is(err, errUnusable) {
			return err
		}
		x.raiseFloor(x.part.Tiering().EvictedBelow())
		if s.end <= x.indexedStart() {
			return nil
		}
		if err := x.rebuild(ctx, s, err); err != nil {
			return err
		}
	}
}

// rebuild writes the file of a complete range again.
func (x *Index) rebuild(ctx context.Context, s span, reason error) error {
	if err := x.lock(ctx); err != nil {
		return err
	}
	defer x.unlock()
	if t := x.tail.Load(); t == nil || s.base >= t.base || x.truncations.Load() != x.part.Truncations() {
		return errMoved
	}
	if x.file(s.base).find(s, nil, func([]byte, []uint32) {}) == nil { // another caller was faster
		return nil
	}
	x.set.log.Warn("subject index is built again", "partition", x.part.Name.Address(), "offset", int64(s.base), "err", reason)
	t := x.newTail(s.base)
	if err := x.read(ctx, t); err != nil {
		return err
	}
	if !t.full() {
		return errMoved
	}
	return x.save(ctx, t)
}
