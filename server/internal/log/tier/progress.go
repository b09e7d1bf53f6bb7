package tier

import (
	"context"
	"errors"
	"io"
	"time"
)

const (
	// quietTime is how long a request may make no progress. It is below readWait, so readers outlast a dead connection.
	quietTime = 3 * time.Second

	// The progress of an upload is invisible while the buffers on its way drain. It gets the time that bufferedBytes need
	// at drainRate. Buffers grow during a long upload, so it also gets the time that it has run, up to drainTimeMax.
	bufferedBytes = 2 << 20
	drainRate     = 64 << 10 // bytes per second
	drainTimeMax  = time.Minute
)

var errStalled = errors.New("object storage does not answer")

// progressWatch ends an attempt that makes no progress. It does not limit the total time.
type progressWatch struct {
	timer  *time.Timer
	began  time.Time
	factor time.Duration // of all limits
}

// watchProgress makes an attempt, and returns errStalled if it has ended that.
func watchProgress(ctx context.Context, factor time.Duration, try attempt) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timer := time.AfterFunc(factor*quietTime, func() { cancel(errStalled) })
	defer timer.Stop()
	err := try(ctx, progressWatch{timer, time.Now(), factor})
	if err != nil && errors.Is(context.Cause(ctx), errStalled) {
		return errStalled
	}
	return err
}

// receiving returns a reader of a download whose calls count as progress.
func (w progressWatch) receiving(body io.Reader) io.Reader {
	return readerFunc(func(p []byte) (int, error) {
		w.timer.Reset(w.factor * quietTime)
		return body.Read(p)
	})
}

// sending is receiving for an upload.
func (w progressWatch) sending(body io.Reader) io.Reader {
	buffered := 0
	return readerFunc(func(p []byte) (int, error) {
		w.timer.Stop() // the local disk has its own deadline
		n, err := body.Read(p)
		buffered = min(buffered+n, bufferedBytes)
		drainTime := time.Duration(buffered) * time.Second / drainRate
		w.timer.Reset(w.factor*(quietTime+drainTime) + min(time.Since(w.began), drainTimeMax))
		return n, err
	})
}

type readerFunc func(p []byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }
