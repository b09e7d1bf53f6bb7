package outbox

import (
	"bytes"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

func appendMessage(dst []byte) []byte { return append(dst, bytes.Repeat([]byte("r"), 1000)...) }

// Messages count as sent when the socket has accepted their last byte, also if the connection fails after that.
func TestTrackReportsOnlyAcceptedMessages(t *testing.T) {
	server, client := net.Pipe() // without a buffer: what is accepted was read
	b := New(Options{Limit: 1 << 20, WriteDeadline: time.Minute})
	s := b.NewStream(nil)
	var sent atomic.Int64
	s.Track(func(n int) { sent.Add(int64(n)) })
	for range 10 {
		if got := s.TrySend(appendMessage); got != Queued {
			t.Fatal(got)
		}
	}
	ended := make(chan error)
	var writer sync.WaitGroup
	writer.Go(func() { ended <- b.Write(server) })
	if _, err := io.ReadFull(client, make([]byte, 3500)); err != nil {
		t.Fatal(err)
	}
	if err := client.Close(); err != nil {
		t.Fatal(err)
	}
	if err := <-ended; err == nil {
		t.Error("the writer did not report the closed connection")
	}
	writer.Wait()
	if sent.Load() != 3 {
		t.Errorf("%d messages are reported, 3 were read", sent.Load())
	}
	if got := s.TrySend(appendMessage); got != Dropped {
		t.Errorf("after the end of the connection: %d", got)
	}
}

func TestTrySendReportsRoomAfterFull(t *testing.T) {
	server, client := net.Pipe()
	b := New(Options{Limit: 1 << 20, WriteDeadline: time.Minute})
	s := b.NewStream(nil)
	room := make(chan struct{}, 1)
	s.Track(func(n int) {
		if n == 0 {
			room <- struct{}{}
		}
	})
	n := 0
	for s.TrySend(appendMessage) == Queued {
		n++
	}
	if n*1000 > 4*logBytes {
		t.Errorf("%d bytes were queued", n*1000)
	}
	var tasks sync.WaitGroup
	tasks.Go(func() { _ = b.Write(server) })
	tasks.Go(func() { _, _ = io.Copy(io.Discard, client) })
	<-room
	if got := s.TrySend(appendMessage); got != Queued {
		t.Errorf("there is no room: %d", got)
	}
	b.Kill()
	_ = server.Close()
	tasks.Wait()
}
