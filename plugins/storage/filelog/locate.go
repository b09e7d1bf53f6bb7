package filelog

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sort"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Locate implements storage.Store. In the active segment it finds only batches that the core has reported in notes.
func (s *Store) Locate(ctx context.Context, r storage.LocateRequest) (storage.Extent, error) {
	p, err := s.find(r.Partition)
	if err != nil {
		return storage.Extent{}, err
	}
	for {
		g, found, err := p.segmentOf(r)
		if err != nil {
			return storage.Extent{}, fmt.Errorf("locate %s@%d: %w", p.name, r.Offset, err)
		}
		e, err := s.locate(ctx, r, place{part: p, segment: g, known: found})
		if p.isReplaced(g) { // the file and the description may not belong together
			if err == nil {
				_ = e.File.Close() // only read
			}
			if err := s.awaitSwap(ctx, p); err != nil {
				return storage.Extent{}, fmt.Errorf("locate %s@%d: %w", p.name, r.Offset, err)
			}
			continue
		}
		if err == nil {
			return e, nil
		}
		// The log may have been truncated after segmentOf. Then the search is repeated.
		if _, now, gone := p.segmentOf(r); gone == nil && now.Base == found.Base && now.Size >= found.Size || ctx.Err() != nil {
			return storage.Extent{}, fmt.Errorf("locate %s@%d: %w", p.name, r.Offset, err)
		}
	}
}

// locate searches an offset, and a time if r.Since is set, in the segment that segmentOf has returned.
func (s *Store) locate(ctx context.Context, r storage.LocateRequest, in place) (storage.Extent, error) {
	found := in.known
	f, err := s.disk.fs.Open(segmentPath(s.disk.partition(in.part.name), found.Base), vfs.Read)
	if errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("%w: %w", storage.ErrDamaged, err)
	}
	if err != nil {
		return storage.Extent{}, err
	}
	e := storage.Extent{Segment: found, Position: found.Size, Offset: found.Next}
	if r.Offset < found.Next {
		e.Position, e.Offset, err = s.search(ctx, in, f, r.Offset)
		if err != nil && ctx.Err() == nil {
			err = fmt.Errorf("%w: %w", storage.ErrDamaged, err)
		}
	}
	if err == nil && r.Since != 0 {
		e.Position, e.Offset, err = s.searchTime(ctx, in, f, r.Since, kafkalog.IndexEntry{Last: e.Offset, Position: e.Position})
	}
	if err != nil {
		return storage.Extent{}, errors.Join(err, f.Close())
	}
	e.File = &Lent{file: f}
	return e, nil
}

// place is a segment and its description at the time of the lookup.
type place struct {
	part    *part
	segment *segment
	known   storage.Segment
}

// search finds the batch in f that contains off, starting at the nearest index entry.
func (s *Store) search(ctx context.Context, in place, f vfs.File, off record.Offset) (int64, record.Offset, error) {
	from := s.nearest(in, off)
	w := walk{file: f, segment: in.known}
	position, base, err := w.find(ctx, from, off)
	if err == nil || from.Position == 0 || ctx.Err() != nil {
		return position, base, err
	}
	// The index may be wrong; the start of the segment is always valid.
	s.log.Warn("ignoring an invalid index entry", "partition", in.part.name, "segment", in.known.Base, "position", from.Position, "err", err)
	in.part.breakIndex(in.segment)
	s.tidying.push(in.part.name)
	return w.find(ctx, kafkalog.IndexEntry{}, off)
}

// nearest returns the newest index entry below off, or the zero entry.
func (s *Store) nearest(in place, off record.Offset) kafkalog.IndexEntry {
	in.part.mu.Lock()
	x := &in.segment.x
	e, ok := x.pendingFloor(off)
	n := x.offsets
	if x.broken {
		n = 0
	}
	in.part.mu.Unlock()
	if ok {
		return e
	}
	e, _ = s.disk.floor(s.disk.partition(in.part.name), in.known.Base, off, n)
	return e
}

// searchTime uses the indexes to find the batch at which a search for the time ms can start. It returns least or a
// later batch. All records between least and that batch are older than ms.
func (s *Store) searchTime(ctx context.Context, in place, f vfs.File, ms int64, least kafkalog.IndexEntry) (int64, record.Offset, error) {
	w := walk{file: f, segment: in.known}
	newer, err := s.nearestTime(ctx, in, &w, ms)
	if err != nil {
		s.log.Warn("ignoring an invalid time index entry", "partition", in.part.name, "segment", in.known.Base, "err", err)
		in.part.breakIndex(in.segment)
		s.tidying.push(in.part.name)
		return least.Position, least.Last, ctx.Err()
	}
	// The time index has an entry for each offset entry at which the latest timestamp had grown. So all records up to
	// the last offset entry below newer are older than ms.
	from := s.nearest(in, newer)
	if from.Position <= least.Position {
		return least.Position, least.Last, nil
	}
	position, base, err := w.find(ctx, from, from.Last)
	if err != nil {
		return least.Position, least.Last, ctx.Err()
	}
	return position, base, nil
}

// nearestTime returns the offset of the first time entry that is not older than ms, or the end of the segment. It
// compares entries from the file with their batches.
func (s *Store) nearestTime(ctx context.Context, in place, w *walk, ms int64) (record.Offset, error) {
	in.part.mu.Lock()
	x := &in.segment.x
	n, newer, broken := x.times, in.known.Next, x.broken
	if x.latest.MaxTimestamp >= ms {
		newer = x.latest.Last
	} else if i := sort.Search(len(x.pending), func(i int) bool { return x.pending[i].MaxTimestamp >= ms }); i < len(x.pending) {
		newer = x.pending[i].MaxOffset
	}
	in.part.mu.Unlock()
	if broken {
		return in.known.Base, nil // the index is being built again
	}
	around, err := s.disk.timesAround(s.disk.partition(in.part.name), in.known.Base, ms, n)
	if err != nil {
		return 0, err
	}
	for _, e := range around {
		position, _, err := w.find(ctx, s.nearest(in, e.Last), e.Last)
		if err != nil {
			return 0, err
		}
		b, err := w.header(position)
		if err != nil {
			return 0, err
		}
		if b.MaxTimestamp() != e.MaxTimestamp {
			return 0, fmt.Errorf("%w: the batch of offset %d has timestamp %d, not %d", errIndexMismatch, e.Last, b.MaxTimestamp(), e.MaxTimestamp)
		}
		if e.MaxTimestamp >= ms {
			newer = e.Last
		}
	}
	return newer, nil
}

// breakIndex marks g's indexes as wrong, so that they are built again.
func (p *part) breakIndex(g *segment) {
	p.mu.Lock()
	defer p.mu.Unlock()
	g.x.broken, g.x.pending = true, nil
}

// segmentOf returns the current segment that contains an offset.
func (p *part) segmentOf(r storage.LocateRequest) (*segment, storage.Segment, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	st := &p.state
	if len(st.segments) == 0 || st.which.TopicID != r.Partition.TopicID {
		return nil, storage.Segment{}, storage.ErrNotOpen
	}
	after := sort.Search(len(st.segments), func(i int) bool { return st.segments[i].Base > r.Offset })
	if after == 0 || r.Offset < st.logStart || after == len(st.segments) && !st.held {
		return nil, storage.Segment{}, storage.ErrOffsetOutOfRange
	}
	g := st.segments[after-1]
	return g, g.Segment, nil
}

// walkBytes is the size of one read where batches are small. Where they are large, a walk reads only walkStepBytes,
// because it needs only the headers.
const (
	walkBytes     = 64 << 10
	walkStepBytes = 4 << 10
)

// walk reads batch headers one after the other. It does not verify checksums, because readers do.
type walk struct {
	file    vfs.File
	segment storage.Segment
	buf     []byte
	at      int64 // position of buf[0]
	jump    bool  // the last batch was larger than a step
}

var errIndexMismatch = errors.New("index entry speaks of another batch")

// find returns the batch that contains off. It starts at an index entry or, with the zero entry, at the start of the
// segment. If compaction has removed the batch, find returns the previous one or the start of the segment.
func (w *walk) find(ctx context.Context, from kafkalog.IndexEntry, off record.Offset) (int64, record.Offset, error) {
	before, base := int64(0), w.segment.Base
	for position := from.Position; ; {
		if err := ctx.Err(); err != nil {
			return 0, 0, err
		}
		if position == w.segment.Size && position > from.Position {
			return before, base, nil // the last offsets of the segment were removed
		}
		b, err := w.header(position)
		if err != nil {
			return 0, 0, fmt.Errorf("batch header at position %d of segment %d: %w", position, w.segment.Base, err)
		}
		switch {
		case position > 0 && position == from.Position && b.LastOffset() != from.Last:
			return 0, 0, fmt.Errorf("%w: at position %d of segment %d offset %d ends, not %d",
				errIndexMismatch, position, w.segment.Base, b.LastOffset(), from.Last)
		case b.BaseOffset() < base || b.BaseOffset() >= w.segment.Next || b.LastDelta() < 0:
			return 0, 0, fmt.Errorf("batch at position %d of segment %d has base offset %d", position, w.segment.Base, b.BaseOffset())
		case b.BaseOffset() > off:
			return before, base, nil
		case b.LastOffset() >= off:
			return position, b.BaseOffset(), nil
		}
		before, base = position, b.BaseOffset()
		position += int64(b.Size())
	}
}

// header returns the header of the batch at position, valid until the next call.
func (w *walk) header(position int64) (record.Batch, error) {
	if position+record.HeaderBytes > w.segment.Size {
		return nil, record.ErrShort
	}
	if lo := position - w.at; lo < 0 || lo+record.HeaderBytes > int64(len(w.buf)) {
		size := int64(walkBytes)
		if w.jump {
			size = walkStepBytes
		}
		size = min(size, w.segment.Size-position)
		w.buf = slices.Grow(w.buf[:0], int(size))[:size]
		if n, err := w.file.ReadAt(w.buf, position); n < len(w.buf) {
			w.buf = w.buf[:0]
			return nil, err
		}
		w.at = position
	}
	b := w.buf[position-w.at:]
	size, err := record.SizeOf(b)
	if err != nil {
		return nil, err
	}
	w.jump = size > walkStepBytes
	return record.Batch(b), nil
}
