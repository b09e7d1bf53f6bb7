package logdir

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sort"
	"sync"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// readBytes is the size of one pread, large enough to make the system call cheap.
const readBytes = 64 << 10

var readBuffers = sync.Pool{New: func() any { b := make([]byte, readBytes); return &b }}

// Reader reads the batches of a log from an offset on. It is not safe for concurrent use. Any number of readers may run
// at the same time as the writer.
type Reader struct {
	log *Log
	seg *segment
	pos int64 // position of the next batch in seg
	// limit is the end of the confirmed data in seg. Bytes above it may still change, so they are never read.
	limit int64
	// at is the expected base offset of the batch at pos. In a log with gaps, the batch may start later. Until the
	// first batch is delivered, at may be below next.
	at   record.Offset
	gaps record.Offset // offset below which batches may be missing
	// next is the first offset not yet delivered.
	next record.Offset
	buf  *[]byte             // nil while idle
	r, w int                 // (*buf)[r:w] holds the bytes of the file from pos on
	bad  *logio.CorruptError // damage at pos; nil after Skip

	admit func(bytes int) error // may be nil
}

// SetAdmit makes Next call admit before it allocates a buffer for a large batch, and return its error.
func (r *Reader) SetAdmit(admit func(bytes int) error) { r.admit = admit }

// NewReader returns a reader that starts with the batch that contains from. It calls the plugin only if the segment's
// file is closed or the position is not known. It returns storage.ErrOffsetOutOfRange for an offset outside the log.
func (l *Log) NewReader(ctx context.Context, from record.Offset) (*Reader, error) {
	s, err := l.segmentFor(from)
	if err != nil {
		return nil, err
	}
	_, at, err := l.open(ctx, ctx, s, from)
	if errors.Is(err, logio.ErrMoved) && !l.has(s) {
		return l.NewReader(ctx, from)
	}
	if errors.Is(err, storage.ErrDamaged) { // Next finds and reports the damage
		return &Reader{log: l, seg: s, at: s.base, next: from}, nil
	}
	if err != nil {
		return nil, err
	}
	l.dir.files.release(s)
	return &Reader{log: l, seg: s, pos: at.position, at: at.offset, next: from}, nil
}

// segmentFor returns the segment that contains off. For the end of the log this is the active segment.
func (l *Log) segmentFor(off record.Offset) (*segment, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.segments) == 0 {
		return nil, l.refusalLocked()
	}
	if off < l.start.offset || off > l.confirmed {
		return nil, fmt.Errorf("read %s@%d, log is [%d, %d): %w", l.part, off, l.start.offset, l.confirmed, storage.ErrOffsetOutOfRange)
	}
	return l.segmentAtLocked(off), nil
}

// Offset is the first offset that Next has not delivered.
func (r *Reader) Offset() record.Offset { return r.next }

// Next checks and returns the next batch below the offset end, or ErrEnd if the reader has reached that offset. The
// first batch may begin before the requested offset. The batch is valid until the next call. For damaged data, Next
// returns a *CorruptError, and repeats it until Skip is called.
func (r *Reader) Next(ctx context.Context, end record.Offset) (record.Batch, error) {
	for {
		if r.bad != nil {
			return nil, r.bad
		}
		if r.next >= end {
			r.Idle()
			return nil, logio.ErrEnd
		}
		if err := r.advanceSegment(ctx); err != nil {
			return nil, err
		}
		if r.pos == 0 && r.at >= end { // the rest of the previous segment was a gap
			r.next = end
			continue
		}
		b, err := r.batch(ctx)
		if r.bad != nil && r.at < r.next {
			if pos, base, ok := r.following(ctx); ok && r.at < base && base <= r.next {
				r.bad = nil
				r.pos = pos
				r.at = base
				r.r = 0
				r.w = 0
				continue // the damaged batch is before the requested offset
			}
		}
		if err != nil {
			return nil, err
		}
		r.pos += int64(b.Size())
		r.r += b.Size()
		r.at = b.NextOffset()
		if b.NextOffset() <= r.next {
			continue // the whole batch is before the requested offset
		}
		r.next = b.NextOffset()
		return b, nil
	}
}

// advanceSegment moves on to the next segment at the end of a sealed one.
func (r *Reader) advanceSegment(ctx context.Context) error {
	r.log.mu.Lock()
	defer r.log.mu.Unlock()
	segments := r.log.segments
	i := sort.Search(len(segments), func(i int) bool { return segments[i].base >= r.seg.base })
	if i == len(segments) || segments[i] != r.seg {
		return logio.ErrMoved
	}
	for r.pos >= segments[i].size && i+1 < len(segments) {
		i++
		r.seg = segments[i]
		r.pos = 0
		r.at = segments[i].base
		r.r, r.w = 0, 0
	}
	r.limit = segments[i].size
	r.gaps = min(r.log.gaps, segments[i].next)
	return ctx.Err()
}

// batch reads and checks the batch at pos.
func (r *Reader) batch(ctx context.Context) (record.Batch, error) {
	if err := r.fill(ctx, record.HeaderBytes); err != nil {
		return nil, err
	}
	size, err := record.SizeOf((*r.buf)[r.r:r.w])
	if err == nil && size > record.BatchBytesMax && !r.isFollowed(ctx, record.Batch((*r.buf)[r.r:r.w]), size) {
		err = fmt.Errorf("batch claims %d bytes", size)
	}
	if err != nil {
		return nil, r.damaged(err)
	}
	if err := r.fill(ctx, size); err != nil {
		return nil, err
	}
	b := record.Batch((*r.buf)[r.r : r.r+size])
	if err := b.Check(); err != nil {
		return nil, r.damaged(err)
	}
	if base := b.BaseOffset(); base != r.at && (base < r.at || base >= r.gaps) {
		return nil, r.damaged(fmt.Errorf("batch begins at offset %d, expected %d", b.BaseOffset(), r.at))
	}
	return b, nil
}

// isFollowed reports whether the batch at pos ends exactly where the next batch starts or the segment ends. The reader
// checks this before it allocates memory for a batch above our own size limit. Such batches exist in logs adopted from
// Kafka.
func (r *Reader) isFollowed(ctx context.Context, b record.Batch, size int) bool {
	if r.pos+int64(size) == r.limit {
		return true
	}
	behind := Reader{log: r.log, seg: r.seg, pos: r.pos + int64(size), limit: r.limit}
	base, err := behind.peek(ctx)
	return err == nil && (base == b.NextOffset() || base > b.NextOffset() && base < r.gaps)
}

// fill reads until at least n bytes at pos are in the buffer.
func (r *Reader) fill(ctx context.Context, n int) error {
	if r.w-r.r >= n {
		return nil
	}
	if missing := r.pos + int64(n) - r.limit; missing > 0 {
		return r.damaged(fmt.Errorf("segment ends %d bytes early", missing))
	}
	if r.buf == nil {
		r.buf = readBuffers.Get().(*[]byte)
		r.r = 0
		r.w = 0
	}
	buf := *r.buf
	copy(buf, buf[r.r:r.w])
	r.r, r.w = 0, r.w-r.r
	if n > len(buf) {
		if r.admit != nil {
			if err := r.admit(n); err != nil {
				return err
			}
		}
		grown := make([]byte, n)
		copy(grown, buf[:r.w])
		buf = grown
		r.buf = &buf
	}
	file, err := r.acquireFile(ctx)
	if err != nil {
		return err
	}
	defer r.log.dir.files.release(r.seg)
	from := r.pos + int64(r.w)
	m, err := file.ReadAt(buf[r.w:min(int64(len(buf)), r.limit-r.pos)], from)
	r.w += m
	switch {
	case r.w >= n:
		return nil
	case err == nil || errors.Is(err, io.EOF):
		return r.damaged(fmt.Errorf("file ends %d bytes early", n-r.w))
	default:
		return r.damaged(err)
	}
}

// acquireFile returns the file of the reader's segment. The caller must release the segment.
func (r *Reader) acquireFile(ctx context.Context) (vfs.File, error) {
	if file, ok := r.log.dir.files.acquire(r.seg); ok {
		return file, nil
	}
	// The plugin locates no offset below the log start, which may be inside the segment.
	file, _, err := r.log.open(ctx, ctx, r.seg, max(r.seg.base, min(r.log.LogStart(), r.next)))
	if errors.Is(err, storage.ErrDamaged) {
		return nil, r.damaged(storage.ErrDamaged)
	}
	return file, err
}

func (r *Reader) damaged(err error) error {
	r.bad = &logio.CorruptError{Partition: r.log.part, Segment: r.seg.base, Position: r.pos, Offset: max(r.at, r.next), Err: err}
	return r.bad
}

// Skip moves past the damage that Next has reported, and returns the new offset. If the damaged batch's length leads to
// a valid header, the reader continues there. Otherwise it continues at the next segment, or at the end of the log.
func (r *Reader) Skip(ctx context.Context) record.Offset {
	if r.bad == nil {
		return r.next
	}
	r.bad = nil
	if pos, base, ok := r.following(ctx); ok && base > r.next {
		r.pos = pos
		r.at = base
		r.next = base
		r.r = 0
		r.w = 0
		return r.next
	}
	r.log.mu.Lock()
	defer r.log.mu.Unlock()
	r.pos = r.seg.size
	r.r = 0
	r.w = 0
	r.at = max(r.at, r.seg.next)
	r.next = max(r.next, r.seg.next)
	return r.next
}

// following returns the batch after the damaged one, if the length of that leads to a valid header.
func (r *Reader) following(ctx context.Context) (pos int64, base record.Offset, ok bool) {
	if r.r+record.HeaderBytes > r.w {
		return 0, 0, false
	}
	size, err := record.SizeOf((*r.buf)[r.r:r.w])
	if err != nil {
		return 0, 0, false
	}
	behind := Reader{log: r.log, seg: r.seg, pos: r.pos + int64(size), limit: r.limit, next: r.next}
	base, err = behind.peek(ctx)
	return behind.pos, base, err == nil
}

// peek returns the base offset of the batch at pos if its header is sound.
func (r *Reader) peek(ctx context.Context) (record.Offset, error) {
	defer r.Idle()
	if err := r.fill(ctx, record.HeaderBytes); err != nil {
		return 0, err
	}
	if _, err := record.SizeOf((*r.buf)[r.r:r.w]); err != nil {
		return 0, err
	}
	return record.Batch((*r.buf)[r.r:r.w]).BaseOffset(), nil
}

// Idle releases the reader's buffer until the next call, so that a waiting reader uses no memory.
func (r *Reader) Idle() {
	if r.buf != nil && len(*r.buf) == readBytes {
		readBuffers.Put(r.buf)
	}
	r.buf = nil
	r.r = 0
	r.w = 0
}
