package outbox

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

// room reports whether WaitRoom returns at once.
func room(b *Outbox) bool {
	now := make(chan struct{})
	close(now)
	return b.WaitRoom(now)
}

// Everything that is queued after an unfinished request counts toward the limit, not only the encoded responses.
func TestWaitRoomLimitsTheBytesOfAllRequests(t *testing.T) {
	const limit = 64 << 10
	long := strings.Repeat("r", 4000)
	for name, add := range map[string]func(b *Outbox) (*Answer, int){
		"complete answers": func(b *Outbox) (*Answer, int) {
			b.Answer(func(dst []byte) []byte { return append(dst, long...) })
			return nil, len(long)
		},
		"reply subjects": func(b *Outbox) (*Answer, int) {
			part := &handle.Partition{}
			part.Name.Topic = "t"
			return b.Reserve(Request{Partition: part, Report: ReportNone, Verb: line.Pub, Reply: []byte(long)}), len(long)
		},
		"fetches": func(b *Outbox) (*Answer, int) {
			return b.Reserve(Request{Memory: 5 << 10}), 5 << 10
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := New(Options{Limit: limit, Acknowledge: func([]Ack) {}})
			blocked := reservePublish(b, 0)
			var places []*Answer
			held := 0
			for room(b) {
				a, n := add(b)
				if a != nil {
					places = append(places, a)
				}
				if held += n; held > 2*limit {
					t.Fatalf("%d bytes wait, of a limit of %d", held, limit)
				}
			}
			if held < limit/2 {
				t.Errorf("there is no room with %d bytes waiting, of a limit of %d", held, limit)
			}
			blocked.Resolved(handle.Outcome{N: 1, Durability: "disk"})
			for i, a := range places {
				if a.req.Partition == nil {
					a.Complete(nil, []byte("+OK\r\n"))
				} else {
					a.Resolved(handle.Outcome{Base: 1, N: 1, Durability: fmt.Sprint(i)})
				}
			}
			b.mu.Lock()
			b.collectLocked()
			b.buf = nil
			b.acknowledgeLocked()
			b.mu.Unlock()
			if b.held != 0 || !room(b) {
				t.Errorf("%d bytes are counted for an empty queue", b.held)
			}
		})
	}
}

// The large request may be a long poll, so the reader must still be able to read the command that ends the poll.
func TestWaitRoomAcceptsOneLargeRequest(t *testing.T) {
	b := New(Options{Limit: 1000})
	a := b.Reserve(Request{Memory: 1 << 20})
	if !room(b) {
		t.Fatal("there is no room for the next command")
	}
	b.Answer(func(dst []byte) []byte { return append(dst, "PONG\r\n"...) })
	if room(b) {
		t.Error("there is room after a second request")
	}
	a.Complete(nil, []byte("+OK\r\n"))
	if !room(b) || string(b.buf) != "+OK\r\nPONG\r\n" {
		t.Errorf("%q is to be sent", b.buf)
	}
}

// One burst must not increase the memory of a connection permanently.
func TestCollectKeepsOnlySmallAnswersForReuse(t *testing.T) {
	b := New(Options{Limit: 64 << 20})
	part := &handle.Partition{}
	part.Name.Topic = "t"
	var all []*Answer
	for range 3 * spareMax {
		all = append(all, b.Reserve(Request{Partition: part, Report: ReportNone, Reply: make([]byte, 4000)}))
		b.Answer(func(dst []byte) []byte { return append(dst, make([]byte, 1000)...) })
	}
	for _, a := range all {
		a.Resolved(handle.Outcome{N: 1})
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.collectLocked()
	n := 0
	for a := b.spare.first; a != nil; a = a.next {
		n++
		if cap(a.req.Reply) > spareBytes || cap(a.literal) > spareBytes {
			t.Fatalf("an answer keeps %d and %d bytes", cap(a.req.Reply), cap(a.literal))
		}
	}
	if n != b.spare.n || n > spareMax {
		t.Errorf("%d answers are kept, %d are counted", n, b.spare.n)
	}
}

func TestPauseBlocksWaitRoomButNoFeed(t *testing.T) {
	b := New(Options{Limit: 1 << 20})
	b.Pause()
	b.Pause()
	b.Resume()
	if room(b) || !b.HasFeedRoom() {
		t.Error("the reader continues, or a feed waits")
	}
	b.Resume()
	if !room(b) {
		t.Error("the reader does not continue")
	}
}

func TestHasFeedRoomLimitsDataForAStalledPeer(t *testing.T) {
	b := New(Options{Limit: 8 << 20})
	bytes := 0
	for ; b.HasFeedRoom() && bytes < 8<<20; bytes += 1000 {
		b.Send(func(dst []byte) []byte { return append(dst, make([]byte, 1000)...) })
	}
	if bytes > 200<<10 {
		t.Errorf("%d bytes from the log wait for a peer", bytes)
	}
}
