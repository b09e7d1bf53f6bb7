package text

import (
	"context"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"
	"weak"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/outbox"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

// memoryLog is a log in memory. Each batch has one record.
type memoryLog struct {
	commitlog.Log
	end   record.Offset
	value []byte                             // of each record
	last  atomic.Pointer[weak.Pointer[byte]] // to the batch last read
}

func (s *memoryLog) End() record.Offset { return s.end }

func (s *memoryLog) Durable() record.Offset { return s.end }

func (s *memoryLog) Epoch() record.Epoch { return 0 }

func (s *memoryLog) Stats() logio.Stats { return logio.Stats{Confirmed: s.end} }

func (s *memoryLog) Append(_ context.Context, g logio.WriteGroup) error {
	s.end = g.Next
	return nil
}

func (s *memoryLog) Reader(_ context.Context, from record.Offset) (commitlog.Reader, error) {
	return &memoryLogReader{memoryLog: s, at: from}, nil
}

type memoryLogReader struct {
	commitlog.Reader
	memoryLog *memoryLog
	at        record.Offset
}

func (r *memoryLogReader) Idle() {}

func (r *memoryLogReader) Offset() record.Offset { return r.at }

func (r *memoryLogReader) Next(_ context.Context, end record.Offset) (record.Batch, error) {
	if r.at >= end {
		return nil, logio.ErrEnd
	}
	var b record.Builder
	b.Reset(nil)
	b.Append(&record.Record{Value: append([]byte("v"), r.memoryLog.value...)})
	r.at++
	batch := b.Finish(r.at-1, 0)
	last := weak.Make(&batch[0])
	r.memoryLog.last.Store(&last)
	return batch, nil
}

// newTestFeed returns a subscription without echo, and its feed for one partition with the given log.
func newTestFeed(t *testing.T, log *memoryLog) (*conn, *subscription, *feed, *commitlog.Partition) {
	t.Helper()
	c, sub := listener(t, 64<<20)
	sub.f.Opt.Echo = false
	f := sub.NewFeed("one").(*feed)
	p := commitlog.Open(storage.Partition{Topic: "t", TopicID: "one"}, log, commitlog.Options{Set: commitlog.Settings{MessageBytes: 1 << 20}})
	t.Cleanup(func() { p.Close(errcode.New(errcode.ShuttingDown, "", "")) })
	return c, sub, f, p
}

// room reports whether the connection's reader may continue.
func room(b *outbox.Outbox) bool {
	now := make(chan struct{})
	close(now)
	return b.WaitRoom(now)
}

// The reader waits for the feed, so the feed must not wait for the reader.
func TestFeedContinuesWhileTheReaderIsPaused(t *testing.T) {
	const records = 1 << 14 // as many ranges as the filter permits
	c, _, f, p := newTestFeed(t, &memoryLog{end: 2*records + 2})
	for i := range records + 1 { // each own record is followed by another's
		c.subs.echo.Hide(handle.OfPartition(p), record.Offset(2*i), 1)
	}
	if room(c.box) {
		t.Fatal("the reader is not paused")
	}
	cur := handle.Cursor(cursor.New(p, 0))
	done := make(chan bool, 1)
	go func() { done <- f.Deliver(&cur) }()
	select {
	case <-done:
	case <-time.After(patience):
		c.abort()
		t.Fatal("the feed waits for the reader")
	}
	free := room(c.box)
	if n := strings.Count(output(c), "MSG "); n != records+1 || !free {
		t.Errorf("%d records are delivered, and the reader may continue: %t", n, free)
	}
}

// Many readers may be blocked by slow clients at the same time, and each batch can be several megabytes large.
func TestStalledReadersReleaseTheirBatch(t *testing.T) {
	for name, read := range map[string]func(*conn, *subscription, *feed, *handle.Cursor) bool{
		"SUB": func(_ *conn, _ *subscription, f *feed, cur *handle.Cursor) bool { return f.Deliver(cur) },
		"GET": func(c *conn, s *subscription, _ *feed, cur *handle.Cursor) bool {
			_, err := c.deliverSome(&s.f, cur, 100)
			return err == nil
		},
	} {
		log := &memoryLog{end: 100, value: make([]byte, 64<<10)}
		c, sub, f, p := newTestFeed(t, log)
		cur := handle.Cursor(cursor.New(p, 0))
		done := make(chan bool, 1)
		go func() { done <- read(c, sub, f, &cur) }()
		held := func() bool {
			runtime.GC()
			last := log.last.Load()
			return last == nil || last.Value() != nil
		}
		for end := time.Now().Add(patience); held(); runtime.Gosched() {
			if time.Now().After(end) {
				t.Errorf("%s: the batch is still in memory", name)
				break
			}
		}
		c.abort()
		if <-done {
			t.Errorf("%s: everything was delivered to a peer that reads nothing", name)
		}
	}
}

// outcomes gets the outcome of another connection's publish.
type outcomes chan handle.Outcome

func (s outcomes) Resolved(o handle.Outcome) { s <- o }

// With echo off, the feed hides the offsets of the connection's own records. After a truncation, other connections'
// records reuse these offsets and must be delivered.
func TestFeedSendsRecordsThatReplaceTruncatedOwnOnes(t *testing.T) {
	log := &memoryLog{end: 10}
	c, _, f, p := newTestFeed(t, log)
	cur := handle.Cursor(cursor.New(p, 3))
	c.subs.echo.Hide(handle.OfPartition(p), 2, 2)
	c.subs.echo.Hide(handle.OfPartition(p), 5, 5) // 7 to 9 of these are going to be lost
	log.end = 7
	p.Reopened()
	for range 4 {
		out := make(outcomes, 1)
		if err := p.Publish(nil, &record.Record{Value: []byte("v")}, out); err != nil {
			t.Fatal(err)
		}
		if o := <-out; o.Err != nil {
			t.Fatal(o.Err)
		}
	}
	c.subs.echo.Hide(handle.OfPartition(p), 11, 1)
	log.end = 12
	p.Reopened()
	if !f.Deliver(&cur) {
		t.Fatal("the feed ended")
	}
	var got []string
	for _, line := range strings.Split(output(c), "\r\n") {
		if at := strings.Index(line, "@"); at >= 0 {
			got = append(got, strings.Fields(line[at+1:])[0])
		}
	}
	if want := "4 7 8 9 10"; strings.Join(got, " ") != want {
		t.Errorf("delivered %v, want %s", got, want)
	}
}
