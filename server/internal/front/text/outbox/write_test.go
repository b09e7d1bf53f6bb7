package outbox

import (
	"bytes"
	"cmp"
	"io"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/live"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

func socketPair(t *testing.T) (client, server net.Conn) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	client, err = net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Close() })
	server, err = l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = server.Close() })
	return client, server
}

// received finishes the outbox, and returns everything that the client has got.
func received(b *Outbox, client, server net.Conn) string {
	b.Finish()
	var writer sync.WaitGroup
	defer writer.Wait()
	writer.Go(func() { _ = b.Write(server); _ = server.Close() })
	got, _ := io.ReadAll(client)
	return string(got)
}

// When the socket is full, SendOwn leaves the rest of a frame to the writer. SendLast must not discard that rest.
func TestSendOwnKeepsTheRestOfAFrame(t *testing.T) {
	client, server := socketPair(t)
	b, frame, frames := New(Options{Limit: 1 << 20, WriteDeadline: time.Minute}), bytes.Repeat([]byte("f"), 49_999), 0
	for b.idleConn = server; len(b.buf) == 0; frames++ {
		b.Send(func(dst []byte) []byte { return append(dst, frame...) })
		if sent := b.SendOwn(); sent != (len(b.buf) == 0) {
			t.Fatalf("SendOwn returns %t, and %d bytes are left", sent, len(b.buf))
		}
	}
	if len(b.buf) == len(frame) { // none of it was sent, so it is dropped
		frames--
	}
	b.SendLast(func(dst []byte) []byte { return append(dst, "last"...) })
	if got := received(b, client, server); frames < 1 || got != string(bytes.Repeat(frame, frames))+"last" {
		t.Errorf("%d bytes have arrived for %d frames", len(got), frames)
	}
}

// barePayloads encodes a live message as its payload, and is a publisher that never flushes.
type barePayloads struct{}

func (barePayloads) AppendLive(dst []byte, m *live.Message) []byte { return append(dst, m.Payload...) }
func (barePayloads) AppendOverflow(dst []byte) []byte              { return dst }
func (barePayloads) FlushLater(live.Receiver)                      {}
func (barePayloads) SlowDown(live.Receiver)                        {}

// rationed is a quota that never delays.
type rationed struct{}

func (rationed) Slice(n int) int { return min(n, 1<<10) }
func (rationed) Pace(int)        {}

func TestSendLoneWritesOnlyWhereTheWriterHasNoAdvantage(t *testing.T) {
	for _, c := range []struct {
		name       string
		publishers []uint64
		bytes      int
		change     func(b *Outbox)
		others     int // further receivers of the batch
		isSent     bool
	}{
		{name: "the same publisher again", publishers: []uint64{1, 1}, bytes: 10, isSent: true},
		{name: "alternating publishers", publishers: []uint64{1, 1, 2}, bytes: 10},
		{name: "the other publisher has stopped", publishers: []uint64{1, 2, 2}, bytes: 10, isSent: true},
		{name: "much output", publishers: []uint64{1, 1}, bytes: directBytesMax},
		{name: "two receivers", publishers: []uint64{1, 1}, bytes: 10, others: 1},
		{name: "a busy writer", publishers: []uint64{1, 1}, bytes: 10, change: func(b *Outbox) { b.idleConn = nil }},
		{name: "no access to the socket", publishers: []uint64{1, 1}, bytes: 10, change: func(b *Outbox) { b.idleConn = struct{ net.Conn }{b.idleConn} }},
		{name: "a quota", publishers: []uint64{1, 1}, bytes: 10, change: func(b *Outbox) { b.opt.Pacer = rationed{} }},
	} {
		t.Run(c.name, func(t *testing.T) {
			client, server := socketPair(t)
			b := New(Options{Limit: 1 << 20, WriteDeadline: time.Minute})
			b.idleConn = server
			if c.change != nil {
				c.change(b)
			}
			stream := b.NewStream(barePayloads{})
			var want []byte
			for i, id := range c.publishers {
				payload := bytes.Repeat([]byte{'a' + byte(i)}, c.bytes)
				stream.SendLive(&live.Message{Payload: payload, From: barePayloads{}, Batch: live.Batch{Publisher: id, Number: uint64(i)}}, c.bytes)
				want = append(want, payload...)
			}
			receivers := []live.Receiver{b}
			for range c.others {
				receivers = append(receivers, New(Options{}))
			}
			if isSent := live.SendLone(receivers); isSent != c.isSent || isSent != (b.Sent().Pending == 0) {
				t.Errorf("SendLone returns %t, and %d bytes are pending", isSent, b.Sent().Pending)
			}
			if got := received(b, client, server); got != string(want) || b.Sent().Bytes != int64(len(want)) {
				t.Errorf("%d of %d bytes have arrived, and %d were counted", len(got), len(want), b.Sent().Bytes)
			}
		})
	}
}

func TestResolvedAnswersOnlyALoneRequestItself(t *testing.T) {
	for _, test := range []struct {
		name     string
		requests int
		outcome  handle.Outcome
		isSent   bool
	}{
		{"lone", 1, written, true},
		{"beside another request", 2, written, false},
		{"in a shared write group", 1, handle.Outcome{N: 1, IsShared: true}, false},
	} {
		_, server := socketPair(t)
		acks := 0
		b := New(Options{Limit: 1 << 20, WriteDeadline: time.Minute, Acknowledge: func(due []Ack) { acks += len(due) }})
		b.idleConn = server
		var first *Answer
		for range test.requests {
			first = cmp.Or(first, b.Reserve(Request{Partition: partitionOf("t"), Once: true, Verb: line.Produce, Reply: []byte("r")}))
		}
		first.Resolved(test.outcome)
		if sent := b.Sent().Bytes; sent > 0 != test.isSent || acks == 1 != test.isSent {
			t.Errorf("%s: %d bytes and %d acknowledgements were sent", test.name, sent, acks)
		}
	}
}

func TestWriterEndsOnlyAfterTheAcknowledgementOfAnotherGoroutine(t *testing.T) {
	client, server := socketPair(t)
	b := New(Options{Limit: 1 << 20, WriteDeadline: time.Minute})
	b.opt.Acknowledge = func([]Ack) {
		b.Finish()
		b.mu.Lock()
		defer b.mu.Unlock()
		if b.dueLocked() {
			t.Error("the writer ends before the acknowledgement is queued")
		}
		b.buf = append(b.buf, "ack"...)
	}
	b.idleConn = server
	reserveReply(b, partitionOf("t"), "r").Resolved(written)
	if got := received(b, client, server); got != "ack" {
		t.Errorf("the client gets %q", got)
	}
}
