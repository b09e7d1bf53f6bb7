package tier

import (
	"context"
	"errors"
	"io"
	"time"
)

// stallTime is how long a large transfer may stand still.
const stallTime = 30 * time.Second

var errStalled = errors.New("the bucket does not answer")

// progressWatch ends a transfer that stands still. Its deadline alone is far away, because it allows for a slow link.
type progressWatch struct {
	timer  *time.Timer
	cancel context.CancelFunc
}

func watchProgress(ctx context.Context, limit time.Duration) (context.Context, progressWatch) {
	ctx, cancel := context.WithTimeoutCause(ctx, limit, errStalled)
	ctx, stall := context.WithCancelCause(ctx)
	return ctx, progressWatch{time.AfterFunc(stallTime, func() { stall(errStalled) }), cancel}
}

func (w progressWatch) stop() {
	w.timer.Stop()
	w.cancel()
}

// reader returns a reader of r whose calls count as progress.
func (w progressWatch) reader(r io.Reader) io.Reader { return progressReader{r, w.timer} }

type progressReader struct {
	io.Reader
	timer *time.Timer
}

func (r progressReader) Read(p []byte) (int, error) {
	r.timer.Reset(stallTime)
	return r.Reader.Read(p)
}
