package outbox

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/storage/stream"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

// talk runs an outbox over a real connection and returns the peer's end.
func talk(t *testing.T, limit int) (*Outbox, *bufio.Reader) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	peer, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	nc, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	b := New(Options{Limit: limit, WriteDeadline: 5 * time.Second})
	done := make(chan error, 1)
	go func() { done <- b.Write(nc) }()
	t.Cleanup(func() {
		b.Finish()
		b.Kill()
		<-done
		_, _, _ = nc.Close(), peer.Close(), l.Close()
	})
	_ = peer.SetReadDeadline(time.Now().Add(10 * time.Second))
	return b, bufio.NewReader(peer)
}

func reservePublish(b *Outbox, due int64) *Answer {
	part := &handle.Partition{}
	part.Name.Topic = "t"
	return b.Reserve(Request{Partition: part, Verb: line.Pub, Due: due})
}

func expect(t *testing.T, r *bufio.Reader, want string) {
	t.Helper()
	got, err := r.ReadString('\n')
	if err != nil || !strings.HasPrefix(got, want) {
		t.Fatalf("got %q (%v), want %q…", got, err, want)
	}
}

func TestAnswersAreSentInTheOrderOfRequests(t *testing.T) {
	b, peer := talk(t, 1<<20)
	first, second := reservePublish(b, 0), reservePublish(b, 0)
	b.Answer(func(dst []byte) []byte { return append(dst, "PONG\r\n"...) })
	second.Resolved(handle.Outcome{Base: 7, N: 2, Durability: "disk"})
	first.Resolved(handle.Outcome{Base: 3, N: 1, Durability: "disk"})
	for _, want := range []string{"+OK t/0@3 disk", "+OK t/0@7 disk", "+OK t/0@8 disk", "PONG"} {
		expect(t, peer, want)
	}
}

func TestExpireAnswersEachLatePublishOnce(t *testing.T) {
	b, peer := talk(t, 1<<20)
	late, other := reservePublish(b, 1000), reservePublish(b, 0)
	if !late.Join() {
		t.Fatal("a record cannot join its run")
	}
	b.Expire(999)
	b.Expire(1000)
	if late.Join() {
		t.Error("a record joined a run that was answered")
	}
	other.Resolved(handle.Outcome{Base: 5, N: 1, Durability: "disk"})
	late.Resolved(handle.Outcome{Base: 1, N: 2, Durability: "disk"}) // ignored, because it is too late
	third := reservePublish(b, 0)
	if third == late {
		t.Error("an answer without an outcome is reused")
	}
	third.Resolved(handle.Outcome{Base: 9, N: 1, Durability: "disk"})
	for _, want := range []string{"-ERR TIMEOUT '", "-ERR TIMEOUT '", "+OK t/0@5 disk", "+OK t/0@9 disk"} {
		expect(t, peer, want)
	}
}

func TestExpireIsRequestedOnlyWhilePublishesHaveNoOutcome(t *testing.T) {
	for name, start := range map[string]func(*Outbox) (end func()){
		"answered": func(b *Outbox) func() {
			a := reservePublish(b, 1000)
			return func() { a.Resolved(handle.Outcome{N: 1}) }
		},
		"unanswered": func(b *Outbox) func() { return b.StartUnanswered(1000).Done },
		"killed": func(b *Outbox) func() {
			reservePublish(b, 1000)
			return b.Kill
		},
	} {
		requests := 0
		b := New(Options{Limit: 1 << 20, NeedsExpire: func() { requests++ }})
		b.Reserve(Request{}) // a long poll
		first, second := start(b), start(b)
		b.Expire(0)
		first()
		second()
		b.Expire(0)
		if requests != 2 {
			t.Errorf("%s: %d requests, want one for both publishes and one after the first check", name, requests)
		}
	}
}

// countedExtent counts the extents that are not released, and sends their number.
type countedExtent struct {
	count *atomic.Int32
	fails bool
}

func (h countedExtent) End() record.Offset            { return 1 }
func (h countedExtent) Place() (record.Offset, int64) { return 0, 1 }

func (h countedExtent) Reader() io.Reader { return strings.NewReader("") }

func (h countedExtent) Release() { h.count.Add(-1) }

func (h countedExtent) SendTo(nc syscall.Conn, _ func() error) error {
	if h.fails {
		return errors.New("the disk is gone")
	}
	_, err := fmt.Fprintf(nc.(net.Conn), "%d held", h.count.Load())
	return err
}

func TestCompleteReleasesEachPieceOnceItIsSent(t *testing.T) {
	b, peer := talk(t, 1<<20)
	count := new(atomic.Int32)
	count.Store(3)
	pieces := make([]Piece, 3)
	for i := range pieces {
		pieces[i].Extent = countedExtent{count: count}
	}
	b.Reserve(Request{}).Complete(pieces, []byte("+OK\r\n"))
	for _, want := range []string{"3 held", "2 held", "1 held", "+OK"} {
		expect(t, peer, want)
	}
	if n := count.Load(); n != 0 {
		t.Errorf("%d extents are left after the answer", n)
	}
}

func TestCompleteReleasesAllPiecesAfterAFailure(t *testing.T) {
	b, _ := talk(t, 1<<20)
	count := new(atomic.Int32)
	count.Store(3)
	pieces := []Piece{{Extent: countedExtent{count: count}}, {Extent: countedExtent{count: count, fails: true}}, {Extent: countedExtent{count: count}}}
	b.Reserve(Request{}).Complete(pieces, []byte("+OK\r\n"))
	if b.WaitAnswered(t.Context().Done()) {
		t.Error("an answer that failed counts as sent")
	}
	if n := count.Load(); n != 0 {
		t.Errorf("%d extents are left after the connection failed", n)
	}
}

func TestSettledDoesNotAllocatePerRecord(t *testing.T) {
	b := New(Options{Limit: 64 << 20})
	part := &handle.Partition{}
	part.Name.Topic = "orders"
	var base record.Offset
	round := func() {
		a := b.Reserve(Request{Partition: part, Verb: line.Pub})
		a.Resolved(handle.Outcome{Base: base, N: 1000, Durability: "disk"})
		base += 1000
		b.mu.Lock()
		b.collectLocked()
		b.buf = b.buf[:0]
		b.mu.Unlock()
	}
	for range 100 {
		round()
	}
	if n := testing.AllocsPerRun(100, round); n > 2 { // the channel that signals room
		t.Errorf("%v allocations for 1000 answers", n)
	}
}

// The later requests must fail even if they were written together with the request that timed out.
func TestExpireFailsLaterRequestsOfTheChain(t *testing.T) {
	b, peer := talk(t, 1<<20)
	part := &handle.Partition{}
	part.Name.Topic = "t"
	var chain handle.Chain
	var answers []*Answer
	for i := range 3 {
		answers = append(answers, b.Reserve(Request{Partition: part, Once: true, Verb: line.Produce, Due: []int64{0, 1000, 2000}[i], Link: chain.Next()}))
	}
	b.Expire(1000)
	for i, a := range answers {
		a.Resolved(handle.Outcome{Base: record.Offset(i), N: 1, Durability: "disk"})
	}
	for _, want := range []string{"+OK t/0@0 disk", "-ERR TIMEOUT", "-ERR TIMEOUT"} {
		expect(t, peer, want)
	}
	if chain.Next().Holds() {
		t.Error("the next request of the chain would be written")
	}
}

func TestCopiedBatchesCountInTheBudget(t *testing.T) {
	b := New(Options{Limit: 8 << 20, Budget: budget.New()})
	b.Reserve(Request{}).Complete([]Piece{{Extent: stream.ExtentOf(make([]byte, 1<<20)), InMemory: true}}, nil)
	if got := b.Counted(); got != 1<<20 {
		t.Errorf("%d bytes are counted, want 1 MiB", got)
	}
}
