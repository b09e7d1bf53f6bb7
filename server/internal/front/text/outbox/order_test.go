package outbox

import (
	"slices"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

func partitionOf(topic string) *handle.Partition {
	p := &handle.Partition{}
	p.Name.Topic = topic
	return p
}

func reserveReply(b *Outbox, p *handle.Partition, reply string) *Answer {
	return b.Reserve(Request{Partition: p, Report: ReportNone, Verb: line.Pub, Reply: []byte(reply)})
}

func queuePong(b *Outbox) { b.Answer(func(dst []byte) []byte { return append(dst, "PONG\r\n"...) }) }

var written = handle.Outcome{N: 1, Durability: "disk"}

// expectDue takes the place of the writer, and checks the text and the reply subjects that are due.
func expectDue(t *testing.T, b *Outbox, text string, replies ...string) {
	t.Helper()
	var got []string
	b.opt.Acknowledge = func(acks []Ack) {
		for _, a := range acks {
			got = append(got, string(a.Reply))
		}
	}
	b.mu.Lock()
	b.collectLocked()
	buf := string(b.buf)
	b.buf = nil
	b.acknowledgeLocked()
	b.mu.Unlock()
	if buf != text || !slices.Equal(got, replies) {
		t.Fatalf("%q and acknowledgements on %v are due, want %q and %v", buf, got, text, replies)
	}
}

func expectEmpty(t *testing.T, b *Outbox) {
	t.Helper()
	if b.head != nil || b.tail != nil || b.queue != 0 || b.held != 0 || len(b.newest) != 0 {
		t.Errorf("%d answers, %d bytes and %d partitions are left", b.queue, b.held, len(b.newest))
	}
}

func TestAcksKeepTheirOrderOnlyWithinAPartition(t *testing.T) {
	b, slow, fast := New(Options{Limit: 1 << 20}), partitionOf("slow"), partitionOf("fast")
	s1, f1, s2, f2 := reserveReply(b, slow, "s1"), reserveReply(b, fast, "f1"), reserveReply(b, slow, "s2"), reserveReply(b, fast, "f2")
	queuePong(b)
	f3 := reserveReply(b, fast, "f3")
	s2.Resolved(handle.Outcome{N: 1, Err: errcode.New(errcode.ExpectationFailed, "", "")})
	f2.Resolved(written)
	expectDue(t, b, "")
	f1.Resolved(written)
	expectDue(t, b, "", "f1", "f2")
	f3.Resolved(written)
	expectDue(t, b, "", "f3")
	s1.Resolved(written)
	expectDue(t, b, "PONG\r\n", "s1", "s2")
	expectEmpty(t, b)
}

func TestFinalAnswersWaitWhileTheirAcksLeave(t *testing.T) {
	b, fast := New(Options{Limit: 1 << 20}), partitionOf("fast")
	slow := reservePublish(b, 0)
	b.Reserve(Request{Partition: fast, Verb: line.Pub, Reply: []byte("f")}).Resolved(written)
	b.Reserve(Request{Partition: fast, Verb: line.Pub, Report: ReportErrors}).Resolved(handle.Outcome{N: 1, Err: errcode.New(errcode.TooLarge, "a", "b")})
	expectDue(t, b, "", "f")
	slow.Resolved(written)
	expectDue(t, b, "+OK t/0@0 disk\r\n+OK fast/0@0 disk\r\n-ERR ASYNC TOO_LARGE 'PUB fast/0: a; b'\r\n")
	expectEmpty(t, b)
}

func TestPublishesAfterAStalledOneDoNotFillTheQueue(t *testing.T) {
	b, fast := New(Options{Limit: 8 << 20}), partitionOf("fast")
	reserveReply(b, partitionOf("slow"), "s")
	for range answersMax {
		reserveReply(b, fast, "f").Resolved(written)
		b.Reserve(Request{Partition: fast, Verb: line.Pub, Report: ReportErrors}).Resolved(written)
		expectDue(t, b, "", "f")
	}
	if b.Expire(0); b.queue != 1 || !room(b) {
		t.Errorf("%d answers are queued", b.queue)
	}
}

func TestTimeoutReleasesLaterAcksOfThePartition(t *testing.T) {
	b, slow := New(Options{Limit: 1 << 20}), partitionOf("slow")
	late := b.Reserve(Request{Partition: slow, Report: ReportNone, Reply: []byte("s1"), Due: 1000})
	reserveReply(b, slow, "s2").Resolved(written)
	b.Expire(1000)
	late.TimeOut()
	expectDue(t, b, "", "s1", "s2")
	late.Resolved(written)
	expectDue(t, b, "")
	expectEmpty(t, b)
}

func TestAcksOfManyPartitionsDoNotAllocatePerRecord(t *testing.T) {
	b := New(Options{Limit: 8 << 20, Acknowledge: func([]Ack) {}})
	parts, answers, reply := make([]handle.Partition, 48), make([]*Answer, 480), []byte("_INBOX.a.b")
	round := func() {
		for i := range answers {
			answers[i] = b.Reserve(Request{Partition: &parts[i%len(parts)], Report: ReportNone, Reply: reply})
		}
		for _, a := range slices.Backward(answers) {
			a.Resolved(written)
		}
		b.mu.Lock()
		b.collectLocked()
		b.acknowledgeLocked()
		b.mu.Unlock()
	}
	round()
	round()                                          // for the second slice of acknowledgements
	if n := testing.AllocsPerRun(20, round); n > 2 { // the channels that signal room
		t.Errorf("%v allocations for %d acknowledgements", n, len(answers))
	}
}

func TestWaitTopicsPassesOnlyPublishesToOtherTopics(t *testing.T) {
	b := New(Options{Limit: 1 << 20})
	reserveReply(b, partitionOf("slow"), "s")
	queuePong(b)
	own, commit := reserveReply(b, partitionOf("fast"), "f"), b.Reserve(Request{})
	ready := func() bool {
		now := make(chan struct{})
		close(now)
		return b.WaitTopics(now, func(topic string) bool { return topic == "fast" })
	}
	if ready() {
		t.Error("the request passes a publish to its topic")
	}
	if own.Resolved(written); ready() {
		t.Error("the request passes a commit")
	}
	if commit.Complete(nil, []byte("+OK\r\n")); !ready() {
		t.Error("the request waits for another topic")
	}
}
