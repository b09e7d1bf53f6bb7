package commitlog

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/msgid"
	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// memoryLog keeps its batches. An append waits for the gate if there is one.
type memoryLog struct {
	Log
	gate  chan struct{}
	begun chan struct{} // gets an element for each append

	mu      sync.Mutex
	batches []record.Batch
	fail    error // of the next append
	lost    bool  // the group of a failed append is not in the log
	reads   int
	down    error
	damaged map[record.Offset]bool // batches that cannot be read
	hang    bool                   // reads wait until they are cancelled
}

func (l *memoryLog) Append(_ context.Context, g logio.WriteGroup) error {
	if l.gate != nil {
		l.begun <- struct{}{}
		<-l.gate
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	err := l.fail
	l.fail = nil
	if err == nil || !l.lost {
		for rest := record.Batch(slices.Clone(g.Joined())); len(rest) > 0; rest = rest[rest.Size():] {
			l.batches = append(l.batches, rest[:rest.Size()])
		}
	}
	return err
}

func (l *memoryLog) End() record.Offset {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.batches) == 0 {
		return 0
	}
	return l.batches[len(l.batches)-1].NextOffset()
}

func (l *memoryLog) Durable() record.Offset { return l.End() }
func (l *memoryLog) Epoch() record.Epoch    { return 0 }
func (l *memoryLog) Aged() bool             { return false }

func (l *memoryLog) Stats() logio.Stats {
	end := l.End()
	l.mu.Lock()
	defer l.mu.Unlock()
	return logio.Stats{Confirmed: end, Down: l.down}
}

func (l *memoryLog) RollAged(context.Context) error { return nil }

func (l *memoryLog) FirstSince(_ context.Context, ms int64) record.Offset {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, b := range l.batches {
		if b.MaxTimestamp() >= ms {
			return b.BaseOffset()
		}
	}
	return math.MaxInt64
}

func (l *memoryLog) Reader(_ context.Context, from record.Offset) (Reader, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.reads++
	return &memoryReader{log: l, next: from}, nil
}

type memoryReader struct {
	Reader
	log  *memoryLog
	next record.Offset
}

func (r *memoryReader) Next(ctx context.Context, end record.Offset) (record.Batch, error) {
	if r.log.hang {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	r.log.mu.Lock()
	defer r.log.mu.Unlock()
	for _, b := range r.log.batches {
		if r.next < end && b.NextOffset() > r.next {
			if r.log.damaged[b.BaseOffset()] {
				return nil, &logio.CorruptError{Offset: r.next, Err: errors.New("flipped")}
			}
			r.next = b.NextOffset()
			return b, nil
		}
	}
	return nil, logio.ErrEnd
}

func (r *memoryReader) Offset() record.Offset { return r.next }
func (r *memoryReader) Idle()                 {}

func (r *memoryReader) Skip(context.Context) record.Offset {
	r.next++
	return r.next
}

// texts returns the values of all records in the log.
func (l *memoryLog) texts() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	var all []string
	var r record.Record
	for _, b := range l.batches {
		it := record.NewIterator(b)
		for {
			if _, ok := it.Next(&r); !ok {
				break
			}
			all = append(all, string(r.Value))
		}
	}
	return strings.Join(all, " ")
}

// publisher publishes to one partition and collects the outcomes in the order of its publishes.
type publisher struct {
	t    *testing.T
	part *Partition
	got  []chan Outcome
}

func openOn(t *testing.T, l *memoryLog, window time.Duration) *publisher {
	t.Helper()
	p := Open(storage.Partition{Topic: "t"}, l,
		Options{PublishTimeout: time.Minute, Durable: "disk", Set: Settings{MessageBytes: 1 << 20, DuplicateWindow: window}})
	t.Cleanup(func() { p.Close(errcode.New(errcode.ShuttingDown, "over", "")) })
	return &publisher{t: t, part: p}
}

// publish takes words such as "a", for a record without conditions, or "b:id", "c:id:next" and "d:id:next:last id".
func (p *publisher) publish(words ...string) {
	p.t.Helper()
	for _, w := range words {
		part := append(strings.Split(w, ":"), "", "", "")
		rec := record.Record{Value: []byte(part[0]), Timestamp: time.Now().UnixMilli()}
		done := make(chan Outcome, 1)
		p.got = append(p.got, done)
		if len(part) == 4 {
			if err := p.part.Publish(nil, &rec, settled(done)); err != nil {
				p.t.Fatal(err)
			}
			continue
		}
		c := Conditions{ID: msgid.Of([]byte(part[1])), Next: -1, LastID: msgid.Of([]byte(part[3]))}
		if part[1] != "" {
			rec.Headers = []record.Header{{Key: []byte(jetstream.IDHeader), Value: []byte(part[1])}}
		}
		if part[2] != "" {
			n, err := strconv.Atoi(part[2])
			if err != nil {
				p.t.Fatal(err)
			}
			c.Next = record.Offset(n)
		}
		if err := p.part.PublishIf(nil, &rec, c, settled(done)); err != nil {
			p.t.Fatal(err)
		}
	}
}

// outcomes waits for all records and returns their offsets, marked as duplicates with =, or their errors.
func (p *publisher) outcomes() string {
	p.t.Helper()
	var all []string
	for _, c := range p.got {
		o := <-c
		text := fmt.Sprint(o.Base)
		switch {
		case o.Err != nil && o.Err.Code == errcode.ExpectationFailed:
			text = fmt.Sprint(jetstream.Refuse(o.Err).ErrCode)
		case o.Err != nil:
			text = string(o.Err.Code)
		case o.Duplicate:
			text = "=" + text
		}
		if o.N != 1 || o.Err == nil && o.Durability != "disk" {
			p.t.Errorf("%+v", o)
		}
		all = append(all, text)
	}
	p.got = nil
	return strings.Join(all, " ")
}

func TestPublishIfChecksConditionsInOrder(t *testing.T) {
	for _, c := range []struct{ name, publish, outcomes, log string }{
		{"without conditions", "a b", "0 1", "a b"},
		{"duplicates", "a:1 b:2 c:1 d e:2 f:3", "0 1 =0 2 =1 3", "a b d f"},
		{"only duplicates at the end", "a:1 b:1 c:1", "0 =0 =0", "a"},
		{"expected offset", "a::0 b::0 c::1 d e::3", "0 10071 1 2 3", "a c d e"},
		{"expected offset after a duplicate", "a:1 b:1 c::1", "0 =0 1", "a c"},
		{"expected offset before a duplicate", "a:1:0 b:1:0", "0 10071", "a"},
		{"expected id", "a:1 b:2::1 c:3::1 d:4::2 e f:5::4 g:6::", "0 1 10070 2 3 10070 4", "a b d e g"},
		{"refused id can be sent again", "a:1:5 b:1:0", "10071 0", "b"},
	} {
		t.Run(c.name, func(t *testing.T) {
			for _, together := range []bool{false, true} {
				l := &memoryLog{}
				if together { // the first group waits at the gate, and all records form the next one
					l.gate, l.begun = make(chan struct{}), make(chan struct{}, 9)
				}
				p := openOn(t, l, time.Minute)
				words := strings.Fields(c.publish)
				if !together {
					var got []string
					for _, w := range words {
						p.publish(w)
						got = append(got, p.outcomes())
					}
					if s := strings.Join(got, " "); s != c.outcomes || l.texts() != c.log {
						t.Errorf("one by one: %s, and the log has %s", s, l.texts())
					}
					continue
				}
				l.fail, l.lost = &logio.FullError{Err: errors.New("full")}, true
				p.publish("first")
				<-l.begun
				p.publish(words...)
				close(l.gate)
				if s := p.outcomes(); s != "STORAGE_FULL "+c.outcomes || l.texts() != c.log {
					t.Errorf("together: %s, and the log has %s", s, l.texts())
				}
			}
		})
	}
}

func TestDuplicateWaitsForItsOriginal(t *testing.T) {
	l := &memoryLog{gate: make(chan struct{}), begun: make(chan struct{}, 9)}
	p := openOn(t, l, time.Minute)
	p.publish("a:1")
	<-l.begun
	p.publish("b:1")
	select {
	case o := <-p.got[1]:
		t.Fatalf("the duplicate got %+v before its original was stored", o)
	case <-time.After(20 * time.Millisecond):
	}
	close(l.gate)
	if got := p.outcomes(); got != "0 =0" {
		t.Error(got)
	}
}

func TestDuplicateInTheSameGroupFailsWithItsOriginal(t *testing.T) {
	l := &memoryLog{gate: make(chan struct{}), begun: make(chan struct{}, 9)}
	p := openOn(t, l, time.Minute)
	p.publish("first")
	<-l.begun
	p.publish("a:1", "b:1")
	l.gate <- struct{}{}
	<-l.begun
	l.mu.Lock()
	l.fail, l.lost = &logio.FullError{Err: errors.New("full")}, true
	l.mu.Unlock()
	close(l.gate)
	if got := p.outcomes(); got != "0 STORAGE_FULL STORAGE_FULL" {
		t.Error(got)
	}
	if p.publish("c:1", "d:1"); p.outcomes() != "1 =1" || l.texts() != "first c" {
		t.Errorf("the log has %s", l.texts())
	}
}

func TestUnknownOutcomeIsReadFromTheLog(t *testing.T) {
	for _, lost := range []bool{false, true} {
		l := &memoryLog{}
		p := openOn(t, l, time.Minute)
		p.publish("a:1")
		p.outcomes()
		l.mu.Lock()
		l.fail, l.lost = logio.ErrUnknown, lost
		l.mu.Unlock()
		p.publish("b:2")
		first := p.outcomes()
		p.publish("c:2")
		second := p.outcomes()
		want, log := "=1", "a b"
		if lost {
			want, log = "1", "a c"
		}
		if first != "STORAGE_UNKNOWN" || second != want || l.texts() != log {
			t.Errorf("lost %v: %s, then %s, and the log has %s", lost, first, second, l.texts())
		}
	}
}

func TestIDsAreFoundAgainAfterARestart(t *testing.T) {
	l := &memoryLog{}
	p := openOn(t, l, time.Minute)
	p.publish("a:1", "b", "c:2")
	p.outcomes()
	p.part.Close(errcode.New(errcode.ShuttingDown, "over", ""))

	p = openOn(t, l, time.Minute)
	p.publish("d")
	p.outcomes()
	if l.reads != 0 {
		t.Error("the log was read although no record had an id")
	}
	p.publish("e:1", "f:2", "g:3", "h:4::3")
	if got := p.outcomes(); got != "=0 =2 4 5" || l.texts() != "a b c d g h" {
		t.Errorf("%s, and the log has %s", got, l.texts())
	}
	if l.reads != 1 {
		t.Errorf("the log was read %d times", l.reads)
	}
}

func TestIDsAfterDamagedRecordsAreFound(t *testing.T) {
	l := &memoryLog{damaged: map[record.Offset]bool{1: true}}
	p := openOn(t, l, time.Minute)
	for _, w := range []string{"a:1", "b:2", "c:3"} {
		p.publish(w)
		p.outcomes()
	}
	p = openOn(t, l, time.Minute)
	if p.publish("d:1", "e:2", "f:3"); p.outcomes() != "=0 3 =2" {
		t.Errorf("the log has %s", l.texts())
	}
}

func TestPublishIfIsRefusedWhileIDsCannotBeRead(t *testing.T) {
	l := &memoryLog{}
	p := openOn(t, l, time.Minute)
	p.publish("a:1")
	p.outcomes()
	p = openOn(t, l, time.Minute)
	setDown := func(err error) {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.down = err
	}
	setDown(errors.New("offline"))
	c := Conditions{ID: msgid.Of([]byte("1")), Next: -1}
	if err := p.part.PublishIf(nil, &record.Record{}, c, nobody{}); err == nil || err.Code != errcode.StorageUnavailable {
		t.Errorf("got %v", err)
	}
	setDown(nil)
	if p.publish("b:1"); p.outcomes() != "=0" {
		t.Errorf("the log has %s", l.texts())
	}
}

func TestCloseEndsTheReadingOfIDs(t *testing.T) {
	l := &memoryLog{}
	p := openOn(t, l, time.Minute)
	p.publish("a:1")
	p.outcomes()
	l.hang = true
	p = openOn(t, l, time.Minute)
	result := make(chan *errcode.Error)
	go func() {
		result <- p.part.PublishIf(nil, &record.Record{}, Conditions{ID: msgid.Of([]byte("1")), Next: -1}, nobody{})
	}()
	for {
		l.mu.Lock()
		reads := l.reads
		l.mu.Unlock()
		if reads > 0 {
			break
		}
	}
	p.part.Close(errcode.New(errcode.ShuttingDown, "over", ""))
	if err := <-result; err == nil || err.Code.Outcome() != errcode.Definite {
		t.Errorf("got %v", err)
	}
}

func TestLastIDIsReadFromTheLog(t *testing.T) {
	l := &memoryLog{}
	p := openOn(t, l, 0) // a topic without a window has the expectation, too
	p.publish("a:1")
	p.outcomes()
	p = openOn(t, l, 0)
	if p.publish("b:2::x", "c:3::1", "d", "e:1::1", "f:1"); p.outcomes() != "10070 1 2 10070 3" || l.texts() != "a c d f" {
		t.Errorf("the log has %s", l.texts())
	}
}

func TestTruncationForgetsIDs(t *testing.T) {
	l := &memoryLog{}
	p := openOn(t, l, time.Minute)
	for _, w := range []string{"a:1", "b:2", "c:3"} {
		p.publish(w)
		p.outcomes()
	}
	l.mu.Lock()
	l.batches = l.batches[:1]
	l.mu.Unlock()
	p.part.Reopened()
	p.publish("d", "e")
	p.outcomes()
	if p.publish("f:1", "g:2", "h:3"); p.outcomes() != "=0 3 4" || l.texts() != "a d e g h" {
		t.Errorf("the log has %s", l.texts())
	}
}

func TestDeduplicationWindowCanChange(t *testing.T) {
	l := &memoryLog{}
	p := openOn(t, l, 0)
	p.publish("a:1", "b:1")
	got := p.outcomes()
	p.part.Alter(Settings{MessageBytes: 1 << 20, DuplicateWindow: time.Minute})
	p.publish("c:1", "d:2")
	got += ", " + p.outcomes()
	p.part.Alter(Settings{MessageBytes: 1 << 20})
	p.publish("e:1", "f:3")
	got += ", " + p.outcomes()
	p.part.Alter(Settings{MessageBytes: 1 << 20, DuplicateWindow: time.Minute})
	p.publish("g:3")
	if got += ", " + p.outcomes(); got != "0 1, =1 2, 3 4, =4" {
		t.Error(got)
	}
}

func TestTickFreesOldIDs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := openOn(t, &memoryLog{}, 20*time.Millisecond)
		if p.part.NeedsTick() {
			t.Error("a new partition needs a tick")
		}
		p.publish("a:1")
		p.outcomes()
		<-time.After(time.Minute)
		if !p.part.NeedsTick() {
			t.Fatal("no tick is due")
		}
		p.part.Tick()
		synctest.Wait()
		if p.part.NeedsTick() {
			t.Fatal("the tick freed nothing")
		}
		if p.publish("b:1"); p.outcomes() != "1" {
			t.Error("the id is remembered after its window")
		}
	})
}
