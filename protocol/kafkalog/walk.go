package kafkalog

import (
	"bufio"
	"errors"
	"fmt"
	"hash"
	"hash/crc32"
	"io"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// walkBytes is how much of a segment a Walker has in memory: enough for reads to be few.
const walkBytes = 256 << 10

// checkedFrom is where the bytes that a batch's checksum covers begin.
const checkedFrom = 21

// recordBytesMin is the least that an uncompressed record takes.
const recordBytesMin = 7

// Walked is a batch that a Walker went through. Header aliases the walker's memory until the next call of Next, and has
// record.HeaderBytes bytes, or fewer where the segment ends before that.
type Walked struct {
	Position int64
	Header   record.Batch
	// Size is the whole batch's size; 0 where it is not known.
	Size int64
	// Err is the batch's own error, one of package record's; nil if it is valid.
	Err error
}

// Known reports whether the header can be trusted to lead to the next batch: false where Next will report false.
func (b *Walked) Known() bool { return b.Size > 0 }

// Walker goes through a segment batch by batch and holds none of them: the checksum is computed while the bytes go by,
// so that its memory is the same whatever a length field says. Unlike a Scanner it judges no batch's place, and goes on
// after a damaged batch as long as the length leads on.
//
//	for w.Next(&b) { … b.Err … }
//	if err := w.Err(); err != nil { … the reader's error … }
type Walker struct {
	in        *bufio.Reader
	size      int64
	position  int64
	gapsBelow record.Offset
	done      bool
	sum       hash.Hash32
	header    [record.HeaderBytes]byte
	err       error
}

// NewWalker returns a walker over a segment's bytes, of which there are size. A log that Kafka compacted can have compressed
// batches from which all records were taken out; they are sound below gapsBelow.
func NewWalker(segment io.Reader, size int64, gapsBelow record.Offset) *Walker {
	return &Walker{
		in: bufio.NewReaderSize(segment, walkBytes), size: size, gapsBelow: gapsBelow,
		sum: crc32.New(crc32.MakeTable(crc32.Castagnoli)),
	}
}

// Err returns the reader's error that ended the walk, also if it had fewer bytes than expected. It is nil before and
// after a normal end.
func (w *Walker) Err() error { return w.err }

// Next goes through one batch. It reports false at the segment's end, after a batch that does not lead on, and on a
// reader's error.
func (w *Walker) Next(b *Walked) bool {
	if w.done || w.position >= w.size {
		return false
	}
	*b = Walked{Position: w.position}
	header := w.header[:min(int64(len(w.header)), w.size-w.position)]
	if _, err := io.ReadFull(w.in, header); err != nil {
		return w.fail(err)
	}
	b.Header = header
	size, err := record.SizeOf(header)
	if err != nil && IsFiller(header) {
		filled, err := w.isFilled()
		if err != nil {
			return w.fail(err)
		}
		if filled {
			w.done = true
			return false
		}
	}
	if err == nil && w.size-w.position < int64(size) {
		err = fmt.Errorf("%w: %d bytes of %d", record.ErrShort, w.size-w.position, size)
	}
	if err != nil {
		b.Err, w.done = err, true
		return true
	}
	b.Size = int64(size)
	w.sum.Reset()
	w.sum.Write(header[checkedFrom:])
	if err := w.skip(b.Size - int64(len(header))); err != nil {
		return w.fail(err)
	}
	w.position += b.Size
	b.Err = w.check(b)
	return true
}

// isFilled reports whether only filler is left. The walk ends here in any case.
func (w *Walker) isFilled() (bool, error) {
	for {
		piece, err := w.in.Peek(max(w.in.Buffered(), 1))
		if err == io.EOF {
			return true, nil
		}
		if err != nil || !IsFiller(piece) {
			return false, err
		}
		if _, err := w.in.Discard(len(piece)); err != nil {
			return false, err
		}
	}
}

// skip lets n bytes go by under the checksum.
func (w *Walker) skip(n int64) error {
	for n > 0 {
		piece, err := w.in.Peek(int(min(n, int64(max(w.in.Buffered(), 1)))))
		if err != nil {
			return err
		}
		w.sum.Write(piece)
		n -= int64(len(piece))
		if _, err := w.in.Discard(len(piece)); err != nil {
			return err
		}
	}
	return nil
}

// check is record.Batch's Check for a batch of which only the header is at hand.
func (w *Walker) check(b *Walked) error {
	h := b.Header
	if sum := w.sum.Sum32(); sum != h.CRC() {
		return fmt.Errorf("%w: %08x stored, %08x computed", record.ErrCRC, h.CRC(), sum)
	}
	if h.Codec() > record.CodecZstd {
		return fmt.Errorf("%w: %d", record.ErrCodec, h.Codec())
	}
	count, last := int64(h.Count()), int64(h.LastDelta())
	least, most := int64(1), last+1                                   // compaction leaves fewer records than offsets, also in the copies of a log
	if h.BaseOffset() < w.gapsBelow || b.Size == record.HeaderBytes { // as record.Emptied makes them
		least = 0
	}
	if last < 0 || h.BaseOffset() < 0 || h.NextOffset() <= h.BaseOffset() || count < least || count > most ||
		h.Codec() == record.CodecNone && count*recordBytesMin > b.Size-record.HeaderBytes {
		return fmt.Errorf("%w: %d records from offset %d to delta %d in %d bytes", record.ErrCount, count, h.BaseOffset(), last, b.Size)
	}
	return nil
}

func (w *Walker) fail(err error) bool {
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF // fewer bytes than the size says
	}
	w.err, w.done = err, true
	return false
}
