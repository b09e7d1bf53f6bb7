package logdir

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"runtime"
	"sort"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Extent is a sequence of whole batches in one segment. It can be sent without reading the batches into memory.
type Extent struct {
	Base, Next record.Offset // offsets [Base, Next)
	Size       int64         // bytes

	log      *Log
	segment  *segment
	file     vfs.File
	position int64
}

// Extent returns a sequence of batches in one segment. It starts with the batch that contains off. All batches start
// below the offset end. There is at least one batch, and otherwise as many as fit into limit bytes. Extent returns
// ErrEnd if there is no batch, and ErrNoDescriptor if too many files are in use. The caller must call Release.
//
// It reads only the batches' headers. The receiver must verify the checksums.
func (l *Log) Extent(ctx context.Context, off, end record.Offset, limit int64) (*Extent, error) {
	for {
		if off >= end {
			return nil, logio.ErrEnd
		}
		s, err := l.segmentFor(off)
		if err != nil {
			return nil, err
		}
		l.mu.Lock()
		next, size, n := s.next, s.size, len(l.segments) // n is 0 if the log has just gone offline
		last := n > 0 && s == l.segments[n-1]
		l.mu.Unlock()
		if off == next && !last { // the log was rolled after segmentFor, and off is now in the next segment
			return nil, fmt.Errorf("read %s@%d: %w", l.part, off, logio.ErrMoved)
		}
		e, err := l.extent(ctx, s, size, bounds{off: off, end: end, limit: limit})
		if errors.Is(err, logio.ErrMoved) && !l.has(s) {
			continue
		}
		if errors.Is(err, logio.ErrEnd) && !last {
			off = next // compaction removed the last batches of this segment: continue in the next one
			continue
		}
		return e, err
	}
}

// descriptorWait limits how long Extent waits for a descriptor. A caller that reads many partitions keeps earlier
// extents open while it waits. It should send those first, which frees their descriptors.
const descriptorWait = 100 * time.Millisecond

func (l *Log) extent(ctx context.Context, s *segment, size int64, b bounds) (*Extent, error) {
	room, cancel := context.WithTimeout(ctx, descriptorWait)
	defer cancel()
	file, at, err := l.open(ctx, room, s, b.off)
	if err != nil {
		return nil, err
	}
	e := &Extent{log: l, segment: s, file: file}
	if err := e.measure(at, size, b); err != nil {
		e.Release()
		return nil, err
	}
	l.mu.Lock()
	s.rememberEnd(e.Next, e.position+e.Size)
	l.mu.Unlock()
	return e, nil
}

// bounds limits an extent.
type bounds struct {
	off, end record.Offset
	limit    int64
}

// measure finds the first and the last batch of the extent by reading batch headers. It starts at a known place and
// searches the batch that contains b.off. Then it continues as far as b allows. It skips headers where the core's index
// has a later place within the bounds.
func (e *Extent) measure(at place, size int64, b bounds) error {
	e.position = -1
	e.Base = at.offset
	for pos := at.position; pos < size; {
		h, err := e.header(pos)
		if err != nil && e.Size > 0 {
			return nil // the batches before the damage are valid; the next request reports the error
		}
		if err != nil {
			return err
		}
		next := h.NextOffset()
		switch after := pos + int64(h.Size()); {
		case next <= b.off:
		case h.BaseOffset() >= b.end, e.position >= 0 && after-e.position > b.limit:
			return e.checkFound(b.off)
		default:
			if e.position < 0 {
				e.position = pos
				e.Base = h.BaseOffset()
			}
			e.Size = after - e.position
			e.Next = next
		}
		pos += int64(h.Size())
		if e.position >= 0 {
			if jump, ok := e.log.placeBetween(e.segment, pos, e.position+b.limit); ok && jump.offset < b.end {
				e.Size = jump.position - e.position
				e.Next = jump.offset
				pos = jump.position
			}
		}
	}
	return e.checkFound(b.off)
}

func (e *Extent) checkFound(off record.Offset) error {
	if e.position < 0 {
		return fmt.Errorf("read %s@%d: %w", e.log.part, off, logio.ErrEnd)
	}
	return nil
}

// header reads and checks the header of the batch at pos.
func (e *Extent) header(pos int64) (record.Batch, error) {
	var h [record.HeaderBytes]byte
	_, err := e.file.ReadAt(h[:], pos)
	if err == nil {
		_, err = record.SizeOf(h[:])
	}
	if err != nil {
		return nil, &logio.CorruptError{Partition: e.log.part, Segment: e.segment.base, Position: pos, Offset: e.Next, Err: err}
	}
	return record.Batch(h[:]), nil
}

// placeBetween returns the last place in the index of s whose position is in (after, upTo].
func (l *Log) placeBetween(s *segment, after, upTo int64) (place, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	i := sort.Search(len(s.index), func(i int) bool { return s.index[i].position > upTo })
	if i == 0 || s.index[i-1].position <= after {
		return place{}, false
	}
	return s.index[i-1], true
}

// Place returns the offset of the first record and the size in bytes.
func (e *Extent) Place() (record.Offset, int64) { return e.Base, e.Size }

// End returns the offset after the last batch.
func (e *Extent) End() record.Offset { return e.Next }

// Release ends the use of the segment's file. Further calls have no effect.
func (e *Extent) Release() {
	if e.file != nil {
		e.log.dir.files.release(e.segment)
		e.file = nil
	}
}

// SendTo sends the extent from its file to a TCP connection with sendfile. It passes explicit file positions, because
// many readers share the descriptor. Send describes the parameters and errors.
func (e *Extent) SendTo(nc syscall.Conn, progress func() error) error {
	return Send(nc, e.Size, progress, func(sock int, at, n int64) (int, error) {
		off := e.position + at
		return unix.Sendfile(sock, e.file.Fd(), &off, int(n))
	})
}

// Reader reads the extent from its file. It is valid until Release.
func (e *Extent) Reader() io.Reader { return io.NewSectionReader(e.file, e.position, e.Size) }

// sendPiece is the number of bytes after which progress is called again, so that the deadline of a slow peer is
// extended.
const sendPiece = 1 << 20

// Send sends size bytes to a TCP connection. Its callback put sends one part with a single system call: up to n bytes,
// from the given position on. Send calls progress before each piece, to set the write deadline. If put sends no bytes
// although some are missing, Send returns io.ErrUnexpectedEOF. The peer then has only a part of the data, so the caller
// must close the connection.
func Send(nc syscall.Conn, size int64, progress func() error, put func(sock int, at, n int64) (int, error)) error {
	raw, err := nc.SyscallConn()
	if err != nil {
		return err
	}
	for at := int64(0); at < size; {
		if err := progress(); err != nil {
			return err
		}
		next, err := sendRange(raw, at, min(size, at+sendPiece), put)
		if err != nil {
			var timeout net.Error
			if !errors.As(err, &timeout) || !timeout.Timeout() || next == at {
				return err
			}
		}
		at = next
	}
	return nil
}

// longSendBytes is the size from which a send takes much longer than waking a thread.
const longSendBytes = 64 << 10

// sendRange sends the bytes [at, end), waiting for the socket if needed, and returns the end of the sent part.
//
// It yields before a long send. When the socket has room again, Go continues this goroutine on the thread that was polling
// the network, and no other thread reads requests for up to 10 ms. The yield makes an idle thread take over the polling.
func sendRange(raw syscall.RawConn, at, end int64, put func(sock int, at, n int64) (int, error)) (next int64, err error) {
	waitErr := raw.Write(func(sock uintptr) bool {
		for at < end {
			if end-at >= longSendBytes {
				runtime.Gosched()
			}
			n, e := put(int(sock), at, end-at)
			switch {
			case n > 0:
				at += int64(n)
			case errors.Is(e, unix.EAGAIN):
				return false
			case errors.Is(e, unix.EINTR):
			case e != nil:
				err = e
				return true
			default:
				err = io.ErrUnexpectedEOF
				return true
			}
		}
		return true
	})
	if err == nil {
		err = waitErr
	}
	return at, err
}
