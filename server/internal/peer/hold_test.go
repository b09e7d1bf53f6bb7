package peer

import (
	"bytes"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestHeldMessagesWaitForTheEndOfTheirBatch(t *testing.T) {
	long := []byte(strings.Repeat("x", heldMax))
	for name, test := range map[string]struct {
		end  func(l *Link)
		want string // the first byte of each body
	}{
		"flush":         {(*Link).Flush, "ab"},
		"other message": {func(l *Link) { l.Post(1, 100, []byte("c")) }, "abc"},
		"enough bytes":  {func(l *Link) { l.Hold(1, 100, []byte("c"), long[10:]) }, "abc"},
		"large message": {func(l *Link) { l.Hold(1, 100, []byte("c"), long) }, "abc"},
		"beat":          {func(*Link) { <-time.After(beatEvery) }, "ab"},
		"leaving":       {func(l *Link) { l.wire.finish(errLeaving) }, "ab"},
	} {
		synctest.Test(t, func(t *testing.T) {
			near, far := net.Pipe()
			l, to := &Link{wire: newWire(near, near)}, newWire(far, far)
			var tasks sync.WaitGroup
			received, stop := make(chan byte, 10), make(chan struct{})
			tasks.Go(func() { _ = l.wire.writeAll() })
			tasks.Go(func() { l.wire.beat(beatEvery, stop) })
			tasks.Go(func() {
				for m, err := to.read(); err == nil; m, err = to.read() {
					received <- m.Body[0]
				}
			})
			synctest.Wait()
			l.Hold(1, 100, []byte("a"))
			l.Hold(1, 100, nil, []byte("b"))
			if l.Hold(1, 2*headBytes, []byte("n")) || l.Hold(1, 2*headBytes, long) {
				t.Errorf("%s: a message above the limit is accepted", name)
			}
			if synctest.Wait(); len(received) > 0 {
				t.Errorf("%s: a held message was sent", name)
			}
			test.end(l)
			synctest.Wait()
			var got []byte
			for len(received) > 0 {
				got = append(got, <-received)
			}
			if string(got) != test.want {
				t.Errorf("%s: got %q, want %q", name, got, test.want)
			}
			l.wire.close(errClosing)
			if l.Hold(1, 100, []byte("n")) || new(Link).Hold(1, 100, []byte("n")) {
				t.Errorf("%s: a message is accepted without a connection", name)
			}
			close(stop)
			tasks.Wait()
		})
	}
}

// The receiver starts when the socket is full, so that a write is partial.
func TestHeldMessagesOfSeveralSendersStayWholeAndInOrder(t *testing.T) {
	const senders, each, bytesMax = 3, 5000, 1 << 30
	body := func(sender, n int) []byte { return bytes.Repeat([]byte{byte(sender), byte(n)}, 1+n%1000) }
	var next [senders]int
	var left atomic.Int64
	left.Store(senders * each)
	reading, done := make(chan struct{}), make(chan struct{})
	check := func(got []byte) {
		sender := int(got[0]) % senders
		if !bytes.Equal(got, body(sender, next[sender])) {
			t.Errorf("message %d of sender %d differs", next[sender], sender)
		}
		if next[sender]++; left.Add(-1) == 0 {
			close(done)
		}
	}
	b := start(t, 2, "secret", func(o *Options) {
		o.Serve = func(r *Request) {
			<-reading
			check(r.Body)
			for body := range r.Following() {
				check(body)
			}
		}
	})
	l := connect(t, start(t, 1, "secret", nil), b)
	read := sync.OnceFunc(func() { close(reading) })
	var tasks sync.WaitGroup
	for sender := range senders {
		tasks.Go(func() {
			defer read()
			defer l.Flush()
			for n := range each {
				if l.Hold(kindMute, bytesMax, body(sender, n)); n%7 == 0 {
					l.Flush()
				}
				if !l.HasRoom(1 << 20) {
					read()
				}
			}
		})
	}
	tasks.Wait()
	select {
	case <-done:
	case <-time.After(time.Minute):
		t.Errorf("%d messages are missing", left.Load())
	}
}
