// Package lines splits input into lines and parses records in the JSON that sub and get print with --json.
//
// It accepts text files as saved by editors, Windows programs and spreadsheets. It skips a byte-order mark, and reads
// UTF-16 if the mark says so.
package lines

import (
	"bufio"
	"errors"
	"fmt"
	"io"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

// Error is a fault of one line: the lines behind it can be read.
type Error struct{ Err error }

func (e *Error) Error() string { return e.Err.Error() }

// Unwrap returns the fault.
func (e *Error) Unwrap() error { return e.Err }

// Reader cuts its input at LF and nowhere else. It holds one line.
type Reader struct {
	in     *bufio.Reader
	begun  bool
	limit  int    // bytes of a line without its LF
	long   []byte // a line that does not fit into in's buffer
	number int    // of the line last returned, from 1
}

// readBytes is the size of one read, longer than most lines.
const readBytes = 64 << 10

// NewReader returns a reader of lines of up to limit bytes.
func NewReader(in io.Reader, limit int) *Reader {
	return &Reader{in: bufio.NewReaderSize(in, readBytes), limit: limit}
}

// A record in JSON is longer than its data. One byte may take six, as \u0000 does, and field names are added. The
// client checks the size of the record itself.
const (
	recordFactor = 6
	recordExtra  = 4 << 10
)

// NewJSONReader returns a reader of lines that hold a record in JSON each, of up to limit bytes.
func NewJSONReader(in io.Reader, limit int) *Reader {
	return NewReader(in, recordFactor*limit+recordExtra)
}

// Number returns how many lines were read.
func (r *Reader) Number() int { return r.number }

// Next returns the next line without its LF, never nil, and io.EOF after the last one. The line is valid until the next
// call. A line above the limit is an *Error; the next call continues after it.
func (r *Reader) Next() ([]byte, error) {
	if !r.begun {
		r.begun = true
		r.decode()
	}
	r.long = r.long[:0]
	for {
		part, err := r.in.ReadSlice('\n')
		ended := err == nil
		if ended {
			part = part[:len(part)-1]
		}
		if len(r.long)+len(part) > r.limit {
			r.number++
			if err := r.skip(ended, err); err != nil {
				return nil, err
			}
			return nil, &Error{fmt.Errorf("%w: the line is longer than the %d bytes the server accepts", trunkline.ErrTooLarge, r.limit)}
		}
		switch {
		case ended && len(r.long) == 0:
			r.number++
			return part, nil
		case !ended && !errors.Is(err, bufio.ErrBufferFull) && !errors.Is(err, io.EOF):
			return nil, r.unreadable(err)
		case errors.Is(err, io.EOF) && len(r.long)+len(part) == 0:
			return nil, io.EOF
		}
		r.long = append(r.long, part...)
		if !errors.Is(err, bufio.ErrBufferFull) {
			r.number++
			return r.long, nil
		}
	}
}

// decode makes the reader follow a byte-order mark. The decoder waits for three bytes, which would delay a short first
// line in a pipe, so it is used only if the first byte can begin a mark.
func (r *Reader) decode() {
	first, _ := r.in.Peek(1) // the next read reports an error
	if len(first) == 1 && first[0] >= 0xef {
		r.in = bufio.NewReaderSize(transform.NewReader(r.in, unicode.BOMOverride(transform.Nop)), readBytes)
	}
}

// skip reads to the end of a line without keeping it.
func (r *Reader) skip(ended bool, err error) error {
	for !ended {
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil && !errors.Is(err, bufio.ErrBufferFull):
			return r.unreadable(err)
		}
		_, err = r.in.ReadSlice('\n')
		ended = err == nil
	}
	return nil
}

func (r *Reader) unreadable(err error) error {
	return fmt.Errorf("read the input after line %d: %w", r.number, err)
}
