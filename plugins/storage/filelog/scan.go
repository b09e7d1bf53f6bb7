package filelog

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"path/filepath"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// progress tracks one recovery.
type progress struct {
	done, total int64
	logged      time.Time
}

// progressEvery is how often a recovery logs its progress.
const progressEvery = time.Second

// countScanned adds n bytes to the progress, reports it to the core, and logs it regularly.
func (v *recovery) countScanned(ctx context.Context, n int64) {
	v.progress.done += n
	v.store.scanned.Add(n)
	storage.ReportProgress(ctx, storage.Progress{Done: v.progress.done, Total: v.progress.total})
	now := time.Now()
	if v.progress.logged.IsZero() {
		v.progress.logged = now // a short recovery logs no progress
	}
	if now.Sub(v.progress.logged) >= progressEvery {
		v.progress.logged = now
		v.store.log.Info("recovering", "partition", v.r.Partition.Address(),
			"percent", 100*v.progress.done/max(1, v.progress.total), "bytes", v.progress.done, "of", v.progress.total)
	}
}

// scan checks a segment from the last place that is known to be valid. It reads the disk and not the cache, because
// after a failed sync the cache may contain bytes that are not on disk. It corrects the size of f, builds missing index
// entries, and returns a nil end if the whole segment is valid. next is the base of the following segment, or -1 for
// the last one.
func (v *recovery) scan(ctx context.Context, f *found, next record.Offset) (g *segment, e *end, err error) {
	file, err := v.store.disk.fs.Open(segmentPath(v.dir, f.base), vfs.Write)
	if err != nil {
		return nil, nil, err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	if err := file.Sync(); err != nil {
		return nil, nil, err
	}
	info, err := file.Stat()
	if err != nil {
		return nil, nil, err
	}
	f.size = info.Size
	g = &segment{Segment: storage.Segment{Base: f.base, Next: f.base, MaxTimestamp: -1}}
	w := &indexer{disk: v.store.disk, dir: v.dir, base: f.base, x: noIndexes()}
	v.resume(file, g, w, f.size)
	if err := v.store.disk.fs.DropCache(file, g.Size); err != nil {
		return nil, nil, err
	}
	v.countScanned(ctx, g.Size)
	if e, err = v.read(ctx, file, g, w, f.size); err != nil {
		return nil, nil, err
	}
	sealed := next >= 0
	// Filler is removed here only if no acknowledged record can be missing before it. Otherwise it may stand where a
	// record was lost.
	if e != nil && !e.above && (g.Next == next || v.r.Adopt || !v.r.Lazy && g.Next >= max(v.limit, v.r.Ceiling)) {
		if e, err = v.dropFiller(file, f, g, e); err != nil {
			return nil, nil, err
		}
	}
	v.reindex(g, w, sealed && e == nil)
	return g, e, file.Sync() // the reported end must be on disk
}

// dropFiller removes the rest of a file if it is only filler, and returns a nil end. Otherwise it returns e.
func (v *recovery) dropFiller(file vfs.File, f *found, g *segment, e *end) (*end, error) {
	tail := f.size - g.Size
	if tail > groupBytes {
		return e, nil
	}
	piece := v.buf[:tail]
	if _, err := file.ReadAt(piece, g.Size); err != nil {
		return nil, err
	}
	if !kafkalog.IsFiller(piece) {
		return e, nil
	}
	f.size = g.Size
	return nil, file.Truncate(g.Size)
}

// damaged reports whether the end of a log was damaged after it was written, and not torn by a crash. It is called only
// if no more than one group will be cut off.
//
// After a power loss any part of a group may be missing, so the result is false. If the machine has not restarted
// since, only a process has ended. Then the file contains the first part of a group, and only filler follows. So if an
// invalid batch is complete, or if a valid batch follows it, it was damaged later. A volume that was detached from a
// running machine looks damaged too; this false alarm is accepted.
func (v *recovery) damaged(f found, e end) (bool, error) {
	file, err := v.store.disk.fs.Open(segmentPath(v.dir, f.base), vfs.Read)
	if err != nil {
		return false, err
	}
	defer func() { _ = file.Close() }() // only read
	info, err := file.Stat()
	if err != nil || !info.Booted {
		return false, err
	}
	last := make([]byte, 1)
	if whole := e.size + e.whole; whole > f.size {
		return false, nil // according to its header, the batch is incomplete
	} else if errors.Is(e.err, record.ErrCRC) && e.whole > 0 {
		if _, err := file.ReadAt(last, whole-1); err != nil || last[0] != kafkalog.Filler {
			return err == nil, err
		}
	}
	tail := v.buf[:min(f.size-e.size, int64(len(v.buf)))]
	if _, err := file.ReadAt(tail, e.size); err != nil {
		return false, err
	}
	// Skip the invalid batch itself, because its values may contain valid batches.
	for at := max(1, int(e.whole)); at+record.HeaderBytes <= len(tail); at++ {
		b := record.Batch(tail[at:])
		if b.BaseOffset() <= e.offset || b.BaseOffset() > e.offset+record.Offset(at) {
			continue // no following batch: each record in between needs at least one byte
		}
		if size, err := record.SizeOf(b); err == nil && size <= len(b) && b[:size].Check() == nil {
			return true, nil
		}
	}
	return false, nil
}

// resume moves g and w to the newest index entry below the recovery point whose batch exists. Otherwise they stay at
// the segment's start.
func (v *recovery) resume(file vfs.File, g *segment, w *indexer, size int64) {
	if !v.known || v.limit <= g.Base {
		return
	}
	x := v.store.disk.loadIndexes(v.dir, g.Base, size, v.limit)
	if x.offsets == 0 {
		return
	}
	header := make([]byte, record.HeaderBytes)
	if n, _ := file.ReadAt(header, x.last.Position); n < len(header) {
		return
	}
	b := record.Batch(header)
	if _, err := record.SizeOf(header); err != nil || b.LastOffset() != x.last.Last || b.BaseOffset() < g.Base || b.LastDelta() < 0 || x.contradicts(b) {
		return
	}
	w.x = x
	g.Size, g.Next, g.MaxTimestamp = x.last.Position, b.BaseOffset(), x.latest.MaxTimestamp
}

// read adds the batches of a file to g, from the end of g on. It stops at a batch that is invalid or that the core has
// not acknowledged, and returns the end of the log there.
func (v *recovery) read(ctx context.Context, f vfs.File, g *segment, w *indexer, size int64) (*end, error) {
	scanner := v.scanner(g, size)
	var batch kafkalog.Found
	for at := g.Size; at < size; {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		piece := v.buf[:min(int64(len(v.buf)), size-at)]
		if n, err := f.ReadAt(piece, at); n < len(piece) {
			if errors.Is(err, io.EOF) {
				err = errUnexpectedEnd
			}
			return nil, err
		}
		at += int64(len(piece))
		v.countScanned(ctx, int64(len(piece)))
		scanner.Feed(piece)
		for {
			for scanner.Next(&batch) {
				if e := v.addBatch(g, w, batch); e != nil {
					return e, nil
				}
			}
			bad := scanner.Bad()
			if bad == nil {
				break
			}
			next, ok := v.skipGap(f, bad, size)
			if !ok {
				return &end{reason: bad.Err.Error(), err: bad.Err}, nil
			}
			g.Next = next
			scanner = v.scanner(g, size)
			// The batch started in an earlier piece, which is no longer in memory. That piece is read again.
			if bad.Position < at-int64(len(piece)) {
				at = bad.Position
				break
			}
			scanner.Feed(piece[bad.Position-(at-int64(len(piece))):])
		}
	}
	if bad := scanner.End(); bad != nil {
		return &end{reason: bad.Err.Error(), err: bad.Err}, nil
	}
	return nil, nil
}

// scanner returns a scanner that starts at the end of g.
func (v *recovery) scanner(g *segment, size int64) *kafkalog.Scanner {
	o := kafkalog.ScanOptions{Base: g.Next, Position: g.Size, Size: size}
	if v.known {
		o.EpochFor = v.epochs.EpochFor
	}
	return kafkalog.NewScanner(o)
}

// skipGap returns the offset at which a compacted log continues after a gap. It returns false if the batch is really
// damaged.
func (v *recovery) skipGap(f vfs.File, bad *kafkalog.BadBatch, size int64) (record.Offset, bool) {
	header := make([]byte, record.HeaderBytes)
	if !errors.Is(bad.Err, kafkalog.ErrBase) || bad.Position+record.HeaderBytes > size {
		return 0, false
	}
	if n, _ := f.ReadAt(header, bad.Position); n < len(header) {
		return 0, false
	}
	base := record.Batch(header).BaseOffset()
	return base, base > bad.Offset && base < v.gaps
}

// addBatch adds a verified batch to g. If the log must end before the batch, it returns the end.
func (v *recovery) addBatch(g *segment, w *indexer, b kafkalog.Found) *end {
	next := b.Batch.NextOffset()
	if v.r.Ceiling >= 0 && next > v.r.Ceiling {
		return &end{above: true, reason: fmt.Sprintf("above offset %d, the end of what was confirmed", v.r.Ceiling)}
	}
	if !v.known {
		if latest, ok := v.epochs.Latest(); ok && b.Batch.Epoch() < latest.Epoch {
			return &end{reason: fmt.Sprintf("leader epoch %d after %d", b.Batch.Epoch(), latest.Epoch)}
		}
		if b.Batch.Epoch() < 0 {
			return &end{reason: "batch without a leader epoch"}
		}
		v.epochs, _ = v.epochs.Assign(b.Batch.Epoch(), b.Batch.BaseOffset())
	}
	g.Next, g.Size = next, b.Position+int64(len(b.Batch))
	g.MaxTimestamp = max(g.MaxTimestamp, b.Batch.MaxTimestamp())
	w.batch(b.Batch, b.Position)
	return nil
}

// reindex writes the index entries found by the scan. If that fails, they are written later.
func (v *recovery) reindex(g *segment, w *indexer, sealed bool) {
	if sealed {
		w.stamp()
	}
	x := w.x
	err := v.store.withReserve(func() error {
		again := *w
		return again.flush(sealed)
	})
	if err == nil && sealed {
		err = v.store.disk.fs.SyncDir(v.dir)
	}
	if g.x = x; err != nil {
		v.store.log.Warn("cannot write indexes; they are rebuilt later", "partition", v.r.Partition.Address(), "segment", g.Base, "err", err)
		g.x = noIndexes()
		g.x.broken = true
	}
}

// gaps returns the offset below which an adopted log may lack batches. For other logs it returns 0.
func (d disk) gaps(dir string) (record.Offset, error) {
	text, err := d.readSmall(filepath.Join(dir, kafkalog.AdoptedBelowName))
	if err != nil {
		return 0, ignoreMissing(err)
	}
	below, err := kafkalog.ParseAdoptedBelow(text)
	if err != nil {
		return math.MaxInt64, nil // the log was adopted, so there may be gaps anywhere
	}
	return below, nil
}
