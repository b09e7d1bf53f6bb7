//go:build !linux

package platform

import (
	"context"
	"io"
	"os"
)

// NewInput returns a reader of f whose reads end with ctx. Neither macOS nor Windows can poll every terminal and pipe, so a
// goroutine reads.
func NewInput(ctx context.Context, f *os.File) io.Reader { return newBackground(ctx, f) }
