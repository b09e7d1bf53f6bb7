package text

import (
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/live"
)

// listener returns a connection without goroutines, with one subscription to live subjects.
func listener(t *testing.T, limit int) (*conn, *subscription) {
	t.Helper()
	s, _ := brokerless(io.Discard)
	s.Tune(Tuning{Pending: limit, WriteDeadline: patience})
	here, there := net.Pipe()
	t.Cleanup(func() { _, _ = here.Close(), there.Close() })
	c := newConn(s, here)
	sub, err := c.newSubscription(&line.Command{Verb: line.Sub, Args: [][]byte{[]byte("_INBOX.>"), []byte("1")}})
	if err != nil {
		t.Fatal(err)
	}
	c.subs.put(sub)
	sub.core.Start(func() {})
	return c, sub
}

func TestPublishLiveDoesNotAllocate(t *testing.T) {
	c, _ := listener(t, 64<<20)
	c.opt.Verbose = false
	subject := []byte("_INBOX.a")
	cmd := &line.Command{Verb: line.Pub, Args: [][]byte{subject, []byte("_INBOX.b")}, Payload: make([]byte, 100)}
	route, _ := c.client.ResolveAPI(subject)
	round := func() {
		for range 100 {
			if err := c.publishLive(cmd, route, subject); err != nil {
				t.Fatal(err)
			}
		}
		c.live.flush()
	}
	round()
	if n := testing.AllocsPerRun(100, round); n != 0 {
		t.Errorf("%v allocations for 100 messages", n)
	}
}

func TestDeliverEndsASlowSubscriberWithAnError(t *testing.T) {
	const limit = 64 << 10
	c, sub := listener(t, limit)
	s := &livePublisher{id: 1}
	m := &live.Message{Subject: []byte("_INBOX.a"), Payload: make([]byte, 1000), From: s, Batch: s.batch()}
	n := 0
	for sub.Deliver(m) {
		if n++; n > limit/1000 {
			t.Fatalf("%d messages of 1000 bytes wait", n)
		}
	}
	if n < limit/1000-5 {
		t.Errorf("disconnected with only %d messages waiting", n)
	}
	c.box.Answer(func(dst []byte) []byte { return append(dst, "too late"...) })
	c.box.Send(func(dst []byte) []byte { return append(dst, "too late"...) })
	c.box.SendLast(func(dst []byte) []byte { return append(dst, "too late"...) })
	free := c.box.WaitRoom(nil)
	if got := output(c); !strings.HasPrefix(got, "-ERR ASYNC SLOW_CONSUMER 'SUB _INBOX.>: ") || strings.Count(got, "\n") != 1 {
		t.Errorf("the output is %.200q", got)
	}
	select {
	case <-c.stop:
	default:
		t.Error("the reader continues")
	}
	if free {
		t.Error("there is room for more")
	}
}

// A payload may be larger than limits.pending. This must not disconnect a client that has read everything.
func TestDeliverAcceptsOneMessageAboveTheLimit(t *testing.T) {
	_, sub := listener(t, 1000)
	m := &live.Message{Subject: []byte("_INBOX.a"), Payload: make([]byte, 2000), From: &livePublisher{id: 1}, Batch: live.Batch{Publisher: 1}}
	if !sub.Deliver(m) || sub.Deliver(m) {
		t.Error("the first one is refused, or the second one is not")
	}
}

func TestDeliverWakesTheWriterForAMessageWithoutPublisher(t *testing.T) {
	c, sub := listener(t, 1<<20)
	peer := talk(t, c)
	if !sub.Deliver(&live.Message{Subject: []byte("_INBOX.a"), Payload: []byte("hello")}) {
		t.Fatal("the message is refused")
	}
	expect(t, peer, "MSG _INBOX.a 1 5")
	expect(t, peer, "hello")
}

func TestUnsubWithMaxEndsAfterThatManyMessages(t *testing.T) {
	c, sub := listener(t, 1<<20)
	c.handleUnsub(&line.Command{Verb: line.Unsub, Args: [][]byte{[]byte("1"), []byte("3")}})
	m := &live.Message{Subject: []byte("_INBOX.a"), From: &livePublisher{id: 1}, Batch: live.Batch{Publisher: 1}}
	for i := range 5 {
		if got := sub.Deliver(m); got != (i < 3) {
			t.Errorf("message %d: taken %v", i, got)
		}
	}
	if known, n := c.subs.find([]byte("1")); known != nil || n != 0 || !isClosed(sub.core.Done()) {
		t.Error("the subscription is not removed")
	}
}

func TestPaceWaitsForASlowSubscriberUpToItsLimit(t *testing.T) {
	c, sub := listener(t, 10_000)
	s := &livePublisher{id: 1, paceLeft: 5 * time.Millisecond}
	m := &live.Message{Subject: []byte("_INBOX.a"), Payload: make([]byte, 1000), From: s, Batch: s.batch()}
	for range 4 {
		sub.Deliver(m)
	}
	if s.slow != nil {
		t.Error("it counts as slow with less than half of the limit waiting")
	}
	for range 4 {
		sub.Deliver(m)
	}
	if s.slow != live.Receiver(c.box) {
		t.Fatal("it does not count as slow with more than half of the limit waiting")
	}
	s.pace(nil)
	if s.paceLeft > 0 || s.slow != nil {
		t.Errorf("it may still wait for %s", s.paceLeft)
	}
	sub.Deliver(m)
	s.paceLeft = time.Hour
	sent := make(chan error, 1)
	go func() { sent <- c.box.Write(new(sink)) }()
	s.pace(nil) // returns: nothing waits any more
	c.box.Finish()
	if err := <-sent; err != nil {
		t.Error(err)
	}
}
