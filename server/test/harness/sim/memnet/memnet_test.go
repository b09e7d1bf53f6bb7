package memnet

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

func connect() (a, b *Conn) { return Pipe(&net.TCPAddr{Port: 1}, &net.TCPAddr{Port: 2}) }

func TestWriteWaitsForRoomUntilItsDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := connect()
		sent := bytes.Repeat([]byte("abc"), bufferBytes)
		_ = a.SetWriteDeadline(time.Now().Add(time.Hour))
		if n, err := a.Write(sent); n != bufferBytes || !os.IsTimeout(err) {
			t.Fatalf("without a reader: %d bytes, %v", n, err)
		}
		_ = a.SetWriteDeadline(time.Time{})
		var writer sync.WaitGroup
		defer writer.Wait()
		writer.Go(func() {
			_, _ = a.Write(sent[bufferBytes:])
			_ = a.Close()
		})
		if got, err := io.ReadAll(b); err != nil || !bytes.Equal(got, sent) {
			t.Errorf("%d of %d bytes arrive, %v", len(got), len(sent), err)
		}
		if _, err := b.Write(sent); !errors.Is(err, syscall.EPIPE) {
			t.Errorf("a write to a closed end: %v", err)
		}
	})
}

func TestDataOfAPauseArrivesOnlyIfTheWriterContinues(t *testing.T) {
	for want, end := range map[string]func(*Conn){"late": func(c *Conn) { c.SetPaused(false) }, "": (*Conn).Abort} {
		synctest.Test(t, func(t *testing.T) {
			a, b := connect()
			a.SetPaused(true)
			_, _ = io.WriteString(a, "late")
			_ = a.Close()
			_ = b.SetReadDeadline(time.Now().Add(time.Hour))
			if got, err := io.ReadAll(b); len(got) > 0 || !os.IsTimeout(err) {
				t.Errorf("during the pause: %q, %v", got, err)
			}
			_ = b.SetReadDeadline(time.Time{})
			end(a)
			if got, err := io.ReadAll(b); string(got) != want || err != nil {
				t.Errorf("after the pause: %q, %v; want %q", got, err, want)
			}
		})
	}
}
