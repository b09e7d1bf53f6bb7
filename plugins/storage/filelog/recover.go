package filelog

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/internal/failpoint"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// groupBytes is the largest group that the core writes before it syncs, unless a single batch is larger. Up to this
// size, the end of a log may be torn without a loss of acknowledged records. This includes zeros: a file system may
// store the length of the last group but lose its data.
const groupBytes = 1 << 20

// scanBytes is how much of a segment is read at once.
const scanBytes = 1 << 20

// scanBuffers are shared by all recoveries, because after a start there may be thousands in a row.
var scanBuffers = sync.Pool{New: func() any {
	buf := make([]byte, scanBytes)
	return &buf
}}

// recovery is the state of one Open for which the core has no open files (OpenRequest.Held is nil). Adoption uses it
// too.
type recovery struct {
	store  *Store
	dir    string
	r      storage.OpenRequest
	epochs kafkalog.Epochs
	known  bool // epochs were read from the checkpoint; false: the scan collects them from the batches
	buf    []byte

	point record.Offset // the recovery point: everything below was synced
	limit record.Offset // records below it were synced and must stay: point, or r.Ceiling if that is lower
	gaps  record.Offset // offset below which batches may be missing, because Kafka has compacted the log
	start record.Offset // the log start

	content  content
	emptied  []found    // adoption only: segments that compaction has emptied
	segments []*segment // verified so far
	next     record.Offset
	progress progress
}

// end is the position where the valid part of a log ends, and the reason.
type end struct {
	at     int // index of the segment in content.segments
	size   int64
	offset record.Offset
	reason string
	err    error // the scanner's error, if it found the end
	above  bool  // the log ends here only because the core has not acknowledged the next records
	whole  int64 // size of the next batch according to its header; 0: not plausible
}

// cause returns the reason as an error.
func (e *end) cause() error {
	if e.err != nil {
		return e.err
	}
	return errors.New(e.reason)
}

// recover finds the end of a log and removes everything after it. It scans only what the recovery point does not cover.
// When it returns, every byte below the end is on disk.
//
// After a power loss any part of the last group may be missing, so damage there counts as a torn write. If only the
// process was killed, everything it wrote is still there. Then a complete batch with a wrong checksum is real damage,
// and so is an invalid batch before a valid one. Both are reported as dirty. The store distinguishes the two cases by
// the time of the machine's last start. A volume that was copied from a running machine can cause a false alarm. Moving
// such a log to quarantine was rejected, because it would take the partition offline.
//
// Only logs that were adopted from Kafka may have gaps, because Kafka compacts logs. The file adopted-below contains
// the offset below which they may occur. In any other log a gap is damage.
func (s *Store) recover(ctx context.Context, r storage.OpenRequest) (opened storage.Opened, st state, err error) {
	built, err := s.identify(ctx, r)
	if err != nil {
		return storage.Opened{}, state{}, err
	}
	if built && s.beginsAtZero(r) {
		return s.grant(r, builtState(r))
	}
	if err := s.disk.resumeSwap(s.disk.partition(r.Partition.String())); err != nil {
		return storage.Opened{}, state{}, err
	}
	if err := s.restartIfDue(ctx, r); err != nil {
		return storage.Opened{}, state{}, err
	}
	buf := scanBuffers.Get().(*[]byte)
	defer scanBuffers.Put(buf)
	v := &recovery{store: s, dir: s.disk.partition(r.Partition.String()), r: r, buf: *buf}
	if v.content, err = s.disk.list(v.dir); err != nil {
		return storage.Opened{}, state{}, err
	}
	if len(v.content.segments) == 0 {
		return storage.Opened{}, state{}, fmt.Errorf("%w: %s holds no segment", storage.ErrDataMissing, v.dir)
	}
	var cut *storage.Cut
	err = s.withOpeningMark(ctx, r.Partition, v, func() (err error) {
		cut, err = v.repair(ctx)
		return err
	})
	if err != nil {
		return storage.Opened{}, state{}, err
	}
	failpoint.Hit("plugin.recover.unmarked")
	opened, st, err = s.grant(r, v.state())
	opened.Cut = cut
	return opened, st, err
}

// repair repairs the log and makes its other files match it.
func (v *recovery) repair(ctx context.Context) (*storage.Cut, error) {
	if err := v.prepare(); err != nil {
		return nil, err
	}
	failpoint.Hit("plugin.recover.begun")
	old := v.epochs
	cut, err := v.run(ctx)
	if err != nil {
		return nil, err
	}
	failpoint.Hit("plugin.recover.scanned")
	if v.start > v.next {
		if err := v.empty(); err != nil {
			return nil, err
		}
	}
	clipped := v.epochs.ClipEnd(v.next)
	if v.epochs, err = v.store.beginEpoch(v.dir, old, clipped, openingEpoch(v.r, clipped, v.next)); err != nil {
		return nil, err
	}
	if v.content.pending {
		return cut, v.donePending()
	}
	return cut, nil
}

// prepare reads the log's saved state and removes segments below its start.
func (v *recovery) prepare() (err error) {
	s := v.store
	if v.epochs, v.known, err = s.epochs(v.dir); err != nil {
		return err
	}
	v.point, _ = s.recoveryPoints.get(v.r.Partition)
	v.start, _ = s.logStarts.get(v.r.Partition)
	if v.gaps, err = s.disk.gaps(v.dir); err != nil {
		return err
	}
	if v.gaps == math.MaxInt64 {
		s.log.Warn("file is damaged; missing segments of this imported partition cannot be detected", "file", filepath.Join(v.dir, kafkalog.AdoptedBelowName))
	}
	v.limit = v.point
	if v.r.Ceiling >= 0 {
		v.limit = min(v.limit, v.r.Ceiling)
	}
	below := 0
	for below+1 < len(v.content.segments) && v.content.segments[below+1].base <= v.start {
		below++
	}
	if err := s.disk.removeLowest(v.dir, v.content.segments[:below]); err != nil {
		return err
	}
	v.content.segments = v.content.segments[below:]
	for _, f := range v.content.segments {
		v.progress.total += f.size
	}
	return nil
}

// state returns the state of the recovered log.
func (v *recovery) state() state {
	st := state{epochs: v.epochs, logStart: v.start, spare: v.content.spare, segments: v.segments, noted: v.next, point: min(v.point, v.next)}
	for i, g := range v.segments[:len(v.segments)-1] {
		if g.x.broken {
			st.sealing = len(v.segments) - 1 - i
			break
		}
	}
	v.store.loadStamps(v.dir, &st)
	return st
}

// empty replaces all segments by an empty one at the log start, because the log ends below its start.
func (v *recovery) empty() error {
	d := v.store.disk
	if err := d.create(segmentPath(v.dir, v.start), nil); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	if err := d.fs.SyncDir(v.dir); err != nil {
		return err
	}
	var old []found
	for _, g := range v.segments {
		old = append(old, found{base: g.Base})
	}
	if err := d.removeLowest(v.dir, old); err != nil {
		return err
	}
	v.store.log.Warn("log ends below its start; continuing with an empty log", "partition", v.r.Partition.Address(), "end", v.next, "start", v.start)
	v.segments = []*segment{{Segment: storage.Segment{Base: v.start, Next: v.start, MaxTimestamp: -1}, x: noIndexes()}}
	v.next = v.start
	return nil
}

// run scans and cuts the log. Afterwards segments and next describe it.
func (v *recovery) run(ctx context.Context) (*storage.Cut, error) {
	v.next = v.content.segments[0].base
	for i := 0; i < len(v.content.segments); i++ {
		f := v.content.segments[i]
		if i > 0 && f.size == 0 && f.base < v.next {
			// The segment was created for a roll whose answer the core never got. So the core continued in the previous
			// segment.
			if err := v.store.disk.fs.Remove(segmentPath(v.dir, f.base)); err != nil {
				return nil, err
			}
			v.content.segments = slices.Delete(v.content.segments, i, i+1)
			i--
			continue
		}
		e, err := v.visit(ctx, i)
		if err != nil {
			return nil, fmt.Errorf("scan segment %d: %w", f.base, err)
		}
		if e != nil {
			return v.removeEnd(ctx, *e)
		}
	}
	last := v.segments[len(v.segments)-1]
	return v.removeEnd(ctx, end{at: len(v.content.segments) - 1, size: last.Size, offset: v.next})
}

// visit checks the i-th segment and adds it to v.segments. If the valid part of the log ends there, it returns the end.
func (v *recovery) visit(ctx context.Context, i int) (*end, error) {
	f := &v.content.segments[i]
	if i > 0 && f.base > v.next && f.base <= v.gaps {
		v.segments[i-1].Next, v.next = f.base, f.base // compaction has removed the last batches of the previous segment
	}
	if i > 0 && f.base != v.next {
		return &end{
			at: i - 1, size: v.segments[i-1].Size, offset: v.next,
			reason: fmt.Sprintf("segment %d follows offset %d", f.base, v.next),
		}, nil
	}
	next := record.Offset(-1)
	if i < len(v.content.segments)-1 {
		next = v.content.segments[i+1].base
		if g := v.addWithoutScan(ctx, *f, next); g != nil {
			v.segments, v.next = append(v.segments, g), g.Next
			return nil, nil
		}
	}
	g, e, err := v.scan(ctx, f, next)
	if err != nil {
		return nil, err
	}
	v.segments = append(v.segments, g)
	v.next = g.Next
	if e == nil {
		return nil, nil
	}
	e.at, e.size, e.offset = i, g.Size, g.Next
	e.whole = v.announcedSize(g)
	return e, nil
}

// addWithoutScan adds a sealed segment without a scan if it is below the recovery point. It reads only the batch
// headers from the last index entry on. They must match the index and end where the next segment begins. Otherwise
// addWithoutScan returns nil, and the segment is scanned.
func (v *recovery) addWithoutScan(ctx context.Context, f found, next record.Offset) *segment {
	if !v.known || next > v.limit || f.size == 0 {
		return nil
	}
	g := &segment{Segment: storage.Segment{Base: f.base, Next: next, Size: f.size}}
	x, err := v.store.disk.sealedIndexes(v.dir, g.Segment)
	if err != nil {
		return nil
	}
	w := &indexer{disk: v.store.disk, dir: v.dir, base: f.base, x: x}
	before := x
	if err := v.store.fill(ctx, w, g.Segment, true); err != nil || w.x.latest != before.latest ||
		w.x.offsets != before.offsets || w.next != next && next > v.gaps {
		return nil
	}
	g.x = before
	g.MaxTimestamp = before.latest.MaxTimestamp
	v.countScanned(ctx, f.size)
	return g
}

// announcedSize returns the size of the invalid batch after the end of g, according to its header. It returns 0 if the
// header is not plausible.
func (v *recovery) announcedSize(g *segment) int64 {
	f, err := v.store.disk.fs.Open(segmentPath(v.dir, g.Base), vfs.Read)
	if err != nil {
		return 0
	}
	defer func() { _ = f.Close() }() // only read
	header := make([]byte, record.HeaderBytes)
	if n, _ := f.ReadAt(header, g.Size); n < len(header) {
		return 0
	}
	size, err := record.SizeOf(header)
	if err != nil || record.Batch(header).BaseOffset() != g.Next {
		return 0
	}
	return int64(size)
}

// removeEnd handles everything after e, the end of the valid part of the log. It removes the rest, or moves the
// partition to quarantine. The acknowledged end (Ceiling) is the end of the records that the core has acknowledged. It
// is not known after a restart of the server. The first row that applies decides:
//
//	what is missing or follows the end                             result
//	records that were synced (below v.limit) are missing           quarantine
//	a later segment has valid records, and the log ends below      quarantine
//	  the acknowledged end or that is not known
//	the log ends below the acknowledged end                        cut, dirty
//	the log ends at the acknowledged end or above                  cut
//	the core does not sync each group (Lazy)                       cut
//	a later segment has data, or starts above the end              cut, dirty
//	more than one group                                            cut, dirty
//	a part of one group that no restart of the machine explains    cut, dirty
//	another part of one group: a torn write                        cut
//	no data                                                        unchanged
//
// Dirty means that acknowledged records may be missing. If an earlier cut was not finished, the result is always dirty.
func (v *recovery) removeEnd(ctx context.Context, e end) (*storage.Cut, error) {
	later := v.content.segments[e.at+1:]
	file := v.content.segments[e.at]
	dropped := file.size - e.size
	for _, f := range later {
		dropped += f.size
	}
	reason, err := v.quarantineReason(ctx, e, later)
	if err != nil {
		return nil, err
	}
	if reason != "" {
		return nil, v.store.setAside(v.r.Partition, reason)
	}
	dirty, unexplained, err := v.isDirty(e, later, dropped)
	if err != nil {
		return nil, err
	}
	cut := storage.Cut{Offset: e.offset, Bytes: dropped, Reason: e.reason, Dirty: dirty || v.content.pending}
	switch {
	case unexplained:
		cut.Reason += "; no restart of the machine explains it"
	case dirty && cut.Reason == "":
		cut.Reason = fmt.Sprintf("the log ends below offset %d, which was there", max(v.r.Ceiling, e.offset+1))
	}
	if dropped > 0 || len(later) > 0 {
		if err := v.cut(ctx, &cut, file, e.size, later); err != nil {
			return nil, err
		}
	}
	if dropped == 0 && !cut.Dirty {
		return nil, nil
	}
	if cut.Reason == "" {
		cut.Reason = "an earlier cut was not finished"
	}
	v.store.log.Warn("log cut", "partition", v.r.Partition.Address(), "offset", cut.Offset, "bytes", cut.Bytes,
		"reason", cut.Reason, "dirty", cut.Dirty, "saved", cut.SavedAs)
	return &cut, nil
}

// quarantineReason returns why a log that ends at e must not be cut, or "". See removeEnd.
func (v *recovery) quarantineReason(ctx context.Context, e end, later []found) (string, error) {
	base := v.content.segments[e.at].base
	if !e.above && e.offset < v.limit {
		reason := e.reason
		if reason == "" {
			reason = "the log ends there"
		}
		return fmt.Sprintf("offsets [%d, %d) were on disk and are damaged or gone, from segment %d, position %d on: %s",
			e.offset, v.limit, base, e.size, reason), nil
	}
	if e.above || v.r.Ceiling >= 0 && e.offset >= v.r.Ceiling {
		return "", nil // the core has acknowledged nothing after the end
	}
	valid, err := v.anyValid(ctx, later)
	if err != nil || !valid {
		return "", err
	}
	return fmt.Sprintf("damage in segment %d at position %d, offset %d, with records after it: %s", base, e.size, e.offset, e.reason), nil
}

// isDirty reports whether acknowledged records may be missing from a log that was cut at e. dropped is the number of
// removed bytes. unexplained means that the machine has not restarted, so the log was damaged and not torn. See
// removeEnd.
func (v *recovery) isDirty(e end, later []found, dropped int64) (dirty, unexplained bool, err error) {
	switch {
	case v.r.Ceiling >= 0:
		return e.offset < v.r.Ceiling, false, nil
	case v.r.Lazy:
		return false, false, nil
	case slices.ContainsFunc(later, func(f found) bool { return f.size > 0 || f.base > e.offset }):
		// An empty segment at or below the end was created for a roll that never happened. One above the end proves that
		// records are missing, because a segment is sealed only after it is on disk.
		return true, false, nil
	case dropped > max(groupBytes, e.whole):
		return true, false, nil
	case dropped > 0:
		damaged, err := v.damaged(v.content.segments[e.at], e)
		return damaged, damaged, err
	}
	return false, false, nil
}

// anyValid reports whether one of the segments starts with a valid batch.
func (v *recovery) anyValid(ctx context.Context, segments []found) (bool, error) {
	for _, f := range segments {
		if f.size == 0 {
			continue
		}
		valid, err := v.beginsValid(ctx, f)
		if valid || err != nil {
			return valid, err
		}
	}
	return false, nil
}

func (v *recovery) beginsValid(ctx context.Context, f found) (bool, error) {
	file, err := v.store.disk.fs.Open(segmentPath(v.dir, f.base), vfs.Read)
	if err != nil {
		return false, err
	}
	defer func() { _ = file.Close() }() // only read
	scanner := kafkalog.NewScanner(kafkalog.ScanOptions{Base: f.base, Size: f.size})
	var batch kafkalog.Found
	for at := int64(0); at < f.size && scanner.Bad() == nil; {
		if err := ctx.Err(); err != nil {
			return false, err
		}
		piece := v.buf[:min(int64(len(v.buf)), f.size-at)]
		if n, err := file.ReadAt(piece, at); n < len(piece) {
			return false, err
		}
		at += int64(len(piece))
		scanner.Feed(piece)
		if scanner.Next(&batch) {
			return true, nil
		}
	}
	return false, nil
}

func (v *recovery) donePending() error {
	if err := v.store.disk.fs.Remove(filepath.Join(v.dir, pendingName)); err != nil {
		return err
	}
	return v.store.disk.fs.SyncDir(v.dir)
}

// withOpeningMark calls do, which opens a partition. During the call, the file "opening" exists in the partition's
// directory. If the process ends, the next process finds the file and counts the end. After two ends the partition is
// moved to quarantine, so that the others can be opened. The second attempt waits until no other such partition is
// being opened, because that one could be the cause.
func (s *Store) withOpeningMark(ctx context.Context, which storage.Partition, v *recovery, do func() error) (err error) {
	full := slices.ContainsFunc(v.content.segments, func(f found) bool { return f.size > 0 })
	if !full {
		return do()
	}
	mark := filepath.Join(v.dir, openingName)
	ends, err := s.pluginEnds(mark, v.r.Instance)
	if err != nil {
		return err
	}
	if ends >= pluginEndsMax {
		return s.setAside(which,
			fmt.Sprintf("the storage process exited %d times while it opened this partition from offset %d on", ends, v.content.segments[0].base))
	}
	if ends > 0 {
		release, err := s.waitUntilAlone(ctx)
		if err != nil {
			return err
		}
		defer release()
	}
	// The mark is of use only while this core runs, so it need not survive a power loss.
	err = s.withReserve(func() error {
		return vfs.ReplaceFile(s.disk.fs, mark, fmt.Appendf(nil, "%d %s\n", ends+1, v.r.Instance), vfs.ReplaceOptions{})
	})
	if err != nil && !errors.Is(withFull(err), storage.ErrFull) { // on a full disk the mark is omitted
		return err
	}
	defer func() {
		err = errors.Join(err, s.disk.removeQuietly(mark))
	}()
	return do()
}

// pluginEndsMax is how often the process may end while it opens the same partition for the same core.
const pluginEndsMax = 2

// pluginEnds returns how often the process has ended while it opened this partition. Ends under another core do not
// count, because plugins also end when their server is killed.
func (s *Store) pluginEnds(mark, instance string) (int, error) {
	text, err := s.disk.readSmall(mark)
	if err != nil {
		return 0, ignoreMissing(err)
	}
	count, by, _ := strings.Cut(strings.TrimSpace(string(text)), " ")
	n, err := strconv.Atoi(count)
	if err != nil || by != instance {
		return 0, nil
	}
	return n, nil
}

// waitUntilAlone waits until no other such partition is being opened. Meanwhile it reports the progress of all
// recoveries, so that the core does not give up.
func (s *Store) waitUntilAlone(ctx context.Context) (release func(), err error) {
	tick := time.NewTicker(progressEvery)
	defer tick.Stop()
	for {
		select {
		case s.riskyOpen <- struct{}{}:
			return func() { <-s.riskyOpen }, nil
		case <-tick.C:
			storage.ReportProgress(ctx, storage.Progress{Done: s.scanned.Load()})
		case <-ctx.Done():
			return nil, fmt.Errorf("others are opened first: %w", context.Cause(ctx))
		}
	}
}
