// Package body reads and copies the content of objects.
package body

import (
	"context"
	"errors"
	"io"
	"sync"
)

// Reader returns an exact number of bytes. If its source ends earlier, the error is io.ErrUnexpectedEOF.
type Reader struct {
	source io.Reader
	left   int64
	ended  func() error
	err    error
}

// NewReader returns a reader of the next size bytes, which fails when ctx has ended.
func NewReader(ctx context.Context, source io.Reader, size int64) *Reader {
	return &Reader{source: source, left: size, ended: ctx.Err}
}

// NewReadCloser is NewReader for a source that must be closed.
func NewReadCloser(ctx context.Context, source io.ReadCloser, size int64) io.ReadCloser {
	return struct {
		io.Reader
		io.Closer
	}{NewReader(ctx, source, size), source}
}

// Read implements io.Reader.
func (r *Reader) Read(p []byte) (int, error) {
	if r.left == 0 {
		return 0, io.EOF
	}
	if err := r.ended(); err != nil {
		return 0, err
	}
	n, err := r.source.Read(p[:min(int64(len(p)), r.left)])
	r.left -= int64(n)
	if err == nil || r.left == 0 {
		return n, nil
	}
	r.err = err
	if errors.Is(err, io.EOF) {
		r.err = io.ErrUnexpectedEOF
	}
	return n, r.err
}

// Err returns the error of the source, or nil.
func (r *Reader) Err() error { return r.err }

// buffer is large enough for few system calls, and fits into a processor's cache.
type buffer [256 << 10]byte

var buffers = sync.Pool{New: func() any { return new(buffer) }}

// WriteTo implements io.WriterTo.
func (r *Reader) WriteTo(w io.Writer) (int64, error) {
	buf := buffers.Get().(*buffer)
	defer buffers.Put(buf)
	return io.CopyBuffer(struct{ io.Writer }{w}, struct{ io.Reader }{r}, buf[:]) // the wrappers hide ReadFrom and WriteTo
}
