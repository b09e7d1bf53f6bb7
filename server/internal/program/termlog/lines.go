package termlog

import (
	"io"
	"sync"
	"time"
)

// queueBytesMax bounds the lines that wait for the reader of the log.
const queueBytesMax = 1 << 20

// Lines writes whole lines to a log whose reader may be slow, stuck or gone. A write never waits: lines that do not fit
// into the queue, or cannot be written, are dropped and counted.
type Lines struct {
	out  io.Writer
	wake chan struct{} // holds one: the queue has changed
	done sync.WaitGroup

	mu      sync.Mutex
	queue   [][]byte
	bytes   int // of queue
	dropped int // lines since the last report
	report  func(dropped int)
	closed  bool
}

// NewLines returns a running writer. Close ends it.
func NewLines(out io.Writer) *Lines {
	l := &Lines{out: out, wake: make(chan struct{}, 1), report: func(int) {}}
	l.done.Go(l.run)
	return l
}

// Report has f called after lines were dropped, as soon as one can be written again. f may write to l.
func (l *Lines) Report(f func(dropped int)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.report = f
}

// Write queues a copy of p, which is one line or more. It returns no error.
func (l *Lines) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed || l.bytes+len(p) > queueBytesMax {
		l.dropped++
		return len(p), nil
	}
	l.queue = append(l.queue, append([]byte(nil), p...))
	l.bytes += len(p)
	l.signal()
	return len(p), nil
}

func (l *Lines) signal() {
	select {
	case l.wake <- struct{}{}:
	default: // it will look anyway
	}
}

// run writes queued lines until the writer is closed and the queue is empty.
func (l *Lines) run() {
	for {
		l.mu.Lock()
		queue, closed := l.queue, l.closed
		l.queue = nil
		l.mu.Unlock()
		for _, line := range queue {
			l.write(line)
		}
		if len(queue) > 0 {
			continue
		}
		if closed {
			return
		}
		<-l.wake
	}
}

func (l *Lines) write(line []byte) {
	_, err := l.out.Write(line)
	l.mu.Lock()
	l.bytes -= len(line)
	if err != nil {
		l.dropped++
	}
	dropped, report := l.dropped, l.report
	if err == nil {
		l.dropped = 0
	}
	l.mu.Unlock()
	if err == nil && dropped > 0 {
		report(dropped)
	}
}

// Close writes the queued lines, but waits no longer than patience.
func (l *Lines) Close(patience time.Duration) {
	l.mu.Lock()
	l.closed = true
	l.signal()
	l.mu.Unlock()
	written := make(chan struct{})
	var wait sync.WaitGroup
	wait.Go(func() {
		l.done.Wait()
		close(written)
	})
	timer := time.NewTimer(patience)
	defer timer.Stop()
	select {
	case <-written:
	case <-timer.C: // a write that hangs ends with the process
	}
}
