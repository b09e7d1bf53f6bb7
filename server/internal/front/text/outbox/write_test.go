package outbox

import (
	"bytes"
	"io"
	"net"
	"sync"
	"testing"
	"time"
)

// When the socket is full, SendNow leaves the rest of a frame to the writer. SendLast must not discard that rest.
func TestSendNowKeepsTheRestOfAFrame(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	client, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	server, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	b, frame, frames := New(Options{Limit: 1 << 20, WriteDeadline: time.Minute}), bytes.Repeat([]byte("f"), 49_999), 0
	for b.idle = true; len(b.buf) == 0; frames++ {
		b.Send(func(dst []byte) []byte { return append(dst, frame...) })
		if sent := b.SendNow(server); sent != (len(b.buf) == 0) {
			t.Fatalf("SendNow returns %t, and %d bytes are left", sent, len(b.buf))
		}
	}
	if len(b.buf) == len(frame) { // none of it was sent, so it is dropped
		frames--
	}
	b.SendLast(func(dst []byte) []byte { return append(dst, "last"...) })
	b.Finish()
	var writer sync.WaitGroup
	defer writer.Wait()
	writer.Go(func() { _ = b.Write(server); _ = server.Close() })
	if got, _ := io.ReadAll(client); string(got) != string(bytes.Repeat(frame, frames))+"last" {
		t.Errorf("%d bytes have arrived for %d frames", len(got), frames)
	}
}
