package stream

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

const (
	// readBytes is the size of a reader's request.
	readBytes = 256 << 10
	// extentBytesMax limits an extent, which stays in memory until it is sent.
	extentBytesMax = 1 << 20
)

var readBuffers = sync.Pool{New: func() any { b := make([]byte, readBytes); return &b }}

// Source is a log whose batches are read into memory.
type Source interface {
	Partition() storage.Partition
	// End returns the end of the records that can be read.
	End() record.Offset
	// Fetch returns whole batches, starting with the one that contains off: at least one, and otherwise as many as fit
	// into limit bytes. They are in into if they fit there.
	Fetch(ctx context.Context, off record.Offset, limit int64, into []byte) ([]byte, error)
	// HasGaps reports whether batches may be missing between others. Otherwise that is damage.
	HasGaps() bool
}

var _ Source = (*Log)(nil)

// Partition returns the partition of the log.
func (l *Log) Partition() storage.Partition { return l.part }

// HasGaps returns false: these stores keep all batches.
func (l *Log) HasGaps() bool { return false }

// Fetch implements Source. If the store is replaced during the call, it asks the next process, until ctx ends.
func (l *Log) Fetch(ctx context.Context, off record.Offset, limit int64, into []byte) ([]byte, error) {
	for {
		l.mu.Lock()
		start, end, down := l.start, l.end, l.refusal
		l.mu.Unlock()
		if errors.Is(down, logio.ErrClosed) {
			return nil, down
		}
		if off < start || off >= end {
			return nil, fmt.Errorf("read %s@%d, log is [%d, %d): %w", l.part, off, start, end, storage.ErrOffsetOutOfRange)
		}
		up, err := l.dir.waitForPlugin(ctx)
		if err != nil {
			return nil, err
		}
		batches, err := up.client.Read(ctx, storage.ReadRequest{Partition: l.part, Offset: off, Limit: limit, Into: into})
		switch {
		case err == nil:
			return batches, nil
		case storage.IsAnswer(err), errors.Is(err, ErrFailed), errors.Is(err, ErrBadAnswer), ctx.Err() != nil:
			return nil, err
		}
		l.dir.log.Warn("store is replaced after a failed read; retrying", "partition", l.part.Address(), "offset", int64(off), "err", err)
		l.dir.replace(up, err)
	}
}

// Reader reads the batches of a log. It is not safe for concurrent use. Any number of readers may run at the same time
// as the writer.
type Reader struct {
	log  Source
	next record.Offset       // the first offset not yet delivered
	buf  *[]byte             // nil while idle
	rest []byte              // unread bytes in *buf; starts with a batch
	bad  *logio.CorruptError // damage that Next has reported; nil after Skip
	over record.Offset       // where Skip continues
}

// NewReader returns a reader that starts with the batch that contains from. It returns storage.ErrOffsetOutOfRange
// outside the log.
func (l *Log) NewReader(_ context.Context, from record.Offset) (*Reader, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if errors.Is(l.refusal, logio.ErrClosed) {
		return nil, l.refusal
	}
	if from < l.start || from > l.end {
		return nil, fmt.Errorf("read %s@%d, log is [%d, %d): %w", l.part, from, l.start, l.end, storage.ErrOffsetOutOfRange)
	}
	return Read(l, from), nil
}

// Read returns a reader of any source that starts with the batch that contains from.
func Read(s Source, from record.Offset) *Reader { return &Reader{log: s, next: from} }

// Offset is the first offset that Next has not delivered.
func (r *Reader) Offset() record.Offset { return r.next }

// Next checks and returns the next batch below the offset end, or logio.ErrEnd if the reader has reached that offset.
// The first batch may begin before the requested offset. The batch is valid until the next call. For damaged data, Next
// returns a *logio.CorruptError, and repeats it until Skip is called.
func (r *Reader) Next(ctx context.Context, end record.Offset) (record.Batch, error) {
	for asked := false; ; {
		if r.bad != nil {
			return nil, r.bad
		}
		if r.next >= end {
			r.Idle()
			return nil, logio.ErrEnd
		}
		if len(r.rest) == 0 {
			if asked { // a second request would return the same earlier batches
				r.Idle()
				return nil, fmt.Errorf("%w: read %s@%d, got nothing of it", ErrBadAnswer, r.log.Partition(), r.next)
			}
			if err := r.fetch(ctx); err != nil {
				return nil, err
			}
			asked = true
		}
		b, err := r.nextBatch()
		if err != nil {
			return nil, r.damaged(b, err)
		}
		if b.NextOffset() <= r.next {
			continue // the whole batch is before the requested offset
		}
		r.next = b.NextOffset()
		return b, nil
	}
}

func (r *Reader) fetch(ctx context.Context) error {
	if r.buf == nil {
		r.buf = readBuffers.Get().(*[]byte)
	}
	batches, err := r.log.Fetch(ctx, r.next, readBytes, *r.buf)
	if err != nil {
		r.Idle()
		return err
	}
	if cap(batches) > len(*r.buf) { // a single batch was larger than the buffer
		r.buf = &batches
	}
	r.rest = batches
	return nil
}

// nextBatch removes the next batch from rest and checks it and its offset.
func (r *Reader) nextBatch() (record.Batch, error) {
	b, err := firstBatch(r.rest)
	if err != nil {
		return nil, err
	}
	if err := b.Check(); err != nil {
		return b, err
	}
	if b.BaseOffset() > r.next && !r.log.HasGaps() {
		return b, fmt.Errorf("batch begins at offset %d, expected %d", b.BaseOffset(), r.next)
	}
	r.rest = r.rest[len(b):]
	return b, nil
}

// firstBatch returns the first batch in batches without checking it.
func firstBatch(batches []byte) (record.Batch, error) {
	size, err := record.SizeOf(batches)
	if err == nil && size > len(batches) {
		err = record.ErrShort
	}
	if err != nil {
		return nil, err
	}
	return record.Batch(batches[:size]), nil
}

// damaged stores the error and where Skip continues: after the batch, if its header is plausible.
func (r *Reader) damaged(b record.Batch, err error) error {
	end := r.log.End()
	r.over = end
	switch {
	case len(b) < record.HeaderBytes:
	case b.BaseOffset() > r.next: // records before this batch are missing
		r.over = min(b.BaseOffset(), end)
	case b.NextOffset() > r.next:
		r.over = min(b.NextOffset(), end)
	}
	r.bad = &logio.CorruptError{Partition: r.log.Partition(), Segment: r.next, Offset: r.next, Err: err}
	return r.bad
}

// Skip moves past the damage that Next has reported and returns the new offset.
func (r *Reader) Skip(context.Context) record.Offset {
	if r.bad == nil {
		return r.next
	}
	r.next = max(r.next, r.over)
	r.bad = nil
	r.Idle()
	return r.next
}

// Idle releases the reader's buffer until the next call.
func (r *Reader) Idle() {
	if r.buf != nil && len(*r.buf) == readBytes {
		readBuffers.Put(r.buf)
	}
	r.buf, r.rest = nil, nil
}

// Extent is a sequence of whole batches in memory.
type Extent struct {
	base    record.Offset
	bytes   []byte
	release func() // may be nil
}

// Extent returns a sequence of batches, see ReadExtent.
func (l *Log) Extent(ctx context.Context, off, end record.Offset, limit int64) (*Extent, error) {
	return ReadExtent(ctx, l, Bounds{off, end, limit})
}

// Bounds limits an extent.
type Bounds struct {
	Offset, End record.Offset
	Limit       int64 // bytes
}

// ReadExtent returns a sequence of batches of a source. It starts with the batch that contains the offset. All batches
// start below the end. There is at least one batch, and otherwise as many as fit into the limit and into 1 MiB.
// ReadExtent returns logio.ErrEnd if there is no batch. It checks only the batches' headers.
func ReadExtent(ctx context.Context, s Source, in Bounds) (*Extent, error) {
	off, end := in.Offset, in.End
	if off >= end {
		return nil, logio.ErrEnd
	}
	batches, err := s.Fetch(ctx, off, max(1, min(in.Limit, extentBytesMax)), nil)
	if err != nil {
		return nil, err
	}
	e := &Extent{base: -1}
	from, to := 0, 0
	for at := 0; at < len(batches); {
		b, err := firstBatch(batches[at:])
		if err != nil && e.base >= 0 {
			break // the batches before the damage are valid; the next request reports the error
		}
		if err != nil {
			return nil, &logio.CorruptError{Partition: s.Partition(), Segment: off, Position: int64(at), Offset: off, Err: err}
		}
		if b.BaseOffset() >= end {
			break
		}
		at += len(b)
		switch {
		case e.base < 0 && b.NextOffset() <= off:
			from = at
			continue
		case e.base < 0 && b.BaseOffset() > off && !s.HasGaps():
			return nil, fmt.Errorf("%w: read %s@%d, got the batch of %d", ErrBadAnswer, s.Partition(), off, b.BaseOffset())
		case e.base < 0:
			e.base = b.BaseOffset()
		}
		to = at
	}
	if e.base < 0 {
		return nil, fmt.Errorf("%w: read %s@%d, got nothing of it", ErrBadAnswer, s.Partition(), off)
	}
	e.bytes = batches[from:to]
	return e, nil
}

// ExtentOf returns the extent of one or more whole batches.
func ExtentOf(batches []byte) *Extent { return BorrowedExtent(batches, nil) }

// BorrowedExtent is ExtentOf for memory that has an owner. The first Release calls release.
func BorrowedExtent(batches []byte, release func()) *Extent {
	return &Extent{record.Batch(batches).BaseOffset(), batches, release}
}

// Place returns the offset of the first record and the size in bytes.
func (e *Extent) Place() (record.Offset, int64) { return e.base, int64(len(e.bytes)) }

// End returns the offset after the last batch.
func (e *Extent) End() (end record.Offset) {
	for b := record.Batch(e.bytes); len(b) > 0; b = b[b.Size():] {
		end = b.NextOffset()
	}
	return end
}

// Release ends the use of the memory.
func (e *Extent) Release() {
	if e.release != nil {
		e.release()
		e.release = nil
	}
}

// Reader reads the extent.
func (e *Extent) Reader() io.Reader { return bytes.NewReader(e.bytes) }

// SendTo writes the extent to a connection. logdir.Send describes the parameters and errors.
func (e *Extent) SendTo(nc syscall.Conn, progress func() error) error {
	return logdir.Send(nc, int64(len(e.bytes)), progress, func(sock int, at, n int64) (int, error) {
		return unix.Write(sock, e.bytes[at:at+n])
	})
}
