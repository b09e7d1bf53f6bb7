package termlog

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// pipe is a log whose reader can be stuck or gone.
type pipe struct {
	mu    sync.Mutex
	text  strings.Builder
	err   error
	stuck chan struct{} // nil: it reads
}

func (p *pipe) Write(b []byte) (int, error) {
	p.mu.Lock()
	stuck := p.stuck
	p.mu.Unlock()
	if stuck != nil {
		<-stuck
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.err != nil {
		return 0, p.err
	}
	return p.text.Write(b)
}

func (p *pipe) String() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.text.String()
}

func TestLinesDropsOutputWhileReaderIsStuck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &pipe{stuck: make(chan struct{})}
		l := NewLines(p)
		l.Report(func(n int) { _, _ = fmt.Fprintf(l, "dropped %d\n", n) })
		line := strings.Repeat("x", 1023) + "\n"
		for range 2048 { // twice the queue; none waits
			if n, err := io.WriteString(l, line); n != len(line) || err != nil {
				t.Fatal(n, err)
			}
		}
		close(p.stuck)
		synctest.Wait()
		if got := p.String(); strings.Count(got, "x\n") != 1024 || strings.Count(got, "dropped 1024\n") != 1 {
			t.Errorf("%d lines, and %q", strings.Count(got, "x\n"), got[strings.LastIndex(got, "x\n")+2:])
		}
		l.Close(time.Second)
	})
}

func TestLinesResumesWhenReaderRecovers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &pipe{err: syscall.EPIPE}
		l := NewLines(p)
		l.Report(func(n int) { _, _ = fmt.Fprintf(l, "dropped %d\n", n) })
		_, _ = io.WriteString(l, "lost\n")
		synctest.Wait()
		p.mu.Lock()
		p.err = nil
		p.mu.Unlock()
		_, _ = io.WriteString(l, "back\n")
		l.Close(time.Second)
		if got := p.String(); got != "back\n" && got != "back\ndropped 1\n" {
			t.Errorf("%q", got)
		}
	})
}

func TestLinesCloseDoesNotWaitForAStuckReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &pipe{stuck: make(chan struct{}), err: errors.New("late")}
		l := NewLines(p)
		_, _ = io.WriteString(l, "x\n")
		begin := time.Now()
		l.Close(time.Second)
		if d := time.Since(begin); d != time.Second {
			t.Errorf("took %v", d)
		}
		close(p.stuck)
	})
}
