package platform

import (
	"context"
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// pollMillis is how often a wait for input looks whether it was interrupted.
const pollMillis = 100

// NewInput returns a reader of f whose reads end with ctx. A read of a terminal or pipe cannot be cancelled, so it begins only
// when there is something to read.
func NewInput(ctx context.Context, f *os.File) io.Reader {
	return &input{done: ctx.Done(), err: ctx.Err, file: f}
}

// input lives as long as one command, whose context it watches.
type input struct {
	done <-chan struct{}
	err  func() error
	file *os.File
}

func (r *input) Read(b []byte) (int, error) {
	for {
		select {
		case <-r.done:
			return 0, r.err()
		default:
		}
		ready := []unix.PollFd{{Fd: int32(r.file.Fd()), Events: unix.POLLIN}}
		switch n, err := unix.Poll(ready, pollMillis); {
		case err == unix.EINTR:
		case err != nil:
			return 0, fmt.Errorf("poll: %w", err)
		case n > 0:
			return r.file.Read(b)
		}
	}
}
