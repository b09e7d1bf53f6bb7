package shell

import (
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dustin/go-humanize"
)

const (
	progressEvery = 250 * time.Millisecond
	progressWidth = 30
)

// Progress shows a progress bar on standard error, if that is a terminal and the output is for people. update sets how
// much of the total is done; it is nil if no bar is shown. end removes the bar.
func (sh *Shell) Progress(total int) (update func(done int), end func()) {
	if sh.JSON || sh.Env("TERM") == "dumb" || !sh.IsTerminal(sh.Stderr) {
		return nil, func() {}
	}
	var done atomic.Int64
	update = func(n int) { done.Store(int64(n)) }
	stop := make(chan struct{})
	var drawer sync.WaitGroup
	drawer.Go(func() {
		start := time.Now()
		tick := time.NewTicker(progressEvery)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
				fmt.Fprintf(sh.Stderr, "\r%s\x1b[K", bar(int(done.Load()), total, time.Since(start)))
			case <-stop:
				fmt.Fprint(sh.Stderr, "\r\x1b[K") // remove the bar before the result
				return
			}
		}
	})
	return update, func() { close(stop); drawer.Wait() }
}

// bar is one state of a progress bar.
func bar(done, count int, took time.Duration) string {
	share := min(1, float64(done)/float64(count))
	full := int(share * progressWidth)
	return fmt.Sprintf("[%s%s] %3.0f %%  %s/%s  %s records/s", strings.Repeat("=", full), strings.Repeat(" ", progressWidth-full), share*100,
		humanize.Comma(int64(done)), humanize.Comma(int64(count)), humanize.Comma(int64(float64(done)/max(took.Seconds(), 1e-3))))
}

// ProgressStream returns standard error if it is a terminal, and otherwise nil.
func (sh *Shell) ProgressStream() io.Writer {
	sh.Out.Flush()
	if sh.IsTerminal(sh.Stderr) {
		return sh.Stderr
	}
	return nil
}
