package platform

import (
	"context"
	"os"
	"sync"
)

// inputBytes is the size of a read.
const inputBytes = 64 << 10

// background reads a file in a goroutine, so that Read can end with a context. After that the goroutine stays in its read until
// the file has something or is closed.
type background struct {
	done    <-chan struct{}
	err     func() error
	file    *os.File
	buf     []byte // the goroutine's while it reads
	rest    []byte // of buf, not yet returned
	results chan readResult
	reader  sync.WaitGroup
}

type readResult struct {
	n   int
	err error
}

func newBackground(ctx context.Context, f *os.File) *background {
	return &background{done: ctx.Done(), err: ctx.Err, file: f, buf: make([]byte, inputBytes), results: make(chan readResult, 1)}
}

func (r *background) Read(b []byte) (int, error) {
	if len(r.rest) == 0 {
		r.reader.Go(func() {
			n, err := r.file.Read(r.buf)
			r.results <- readResult{n, err}
		})
		select {
		case got := <-r.results:
			if got.n == 0 { // os.File returns an error by itself
				return 0, got.err
			}
			r.rest = r.buf[:got.n]
		case <-r.done:
			return 0, r.err()
		}
	}
	n := copy(b, r.rest)
	r.rest = r.rest[n:]
	return n, nil
}
