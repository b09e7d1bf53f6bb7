package commitlog

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// heldLog reports each call of its writer, and goes on when the test lets it.
type heldLog struct {
	Log
	end   atomic.Int64
	calls chan string
	goOn  chan struct{}
}

func (l *heldLog) End() record.Offset     { return record.Offset(l.end.Load()) }
func (l *heldLog) Durable() record.Offset { return l.End() }
func (l *heldLog) Epoch() record.Epoch    { return 0 }
func (l *heldLog) Stats() logio.Stats     { return logio.Stats{} }

func (l *heldLog) Aged() bool { return true }

func (l *heldLog) RollAged(context.Context) error {
	l.calls <- "roll"
	return nil
}

func (l *heldLog) Append(_ context.Context, g logio.WriteGroup) error {
	l.calls <- "append"
	<-l.goOn
	l.end.Store(int64(g.Next))
	return nil
}

type settled chan Outcome

func (c settled) Resolved(o Outcome) { c <- o }

// Under steady load a write group is always pending, so a tick with lower priority would never run.
func TestTickComesBeforeWaitingGroups(t *testing.T) {
	l := &heldLog{calls: make(chan string, 8), goOn: make(chan struct{})}
	p := Open(storage.Partition{Topic: "t"}, l, Options{PublishTimeout: time.Minute, Set: Settings{MessageBytes: 1 << 20}})
	outcomes := make(settled, 8)
	publish := func() {
		t.Helper()
		if err := p.Publish(nil, &record.Record{Value: []byte("v")}, outcomes); err != nil {
			t.Fatal(err)
		}
	}
	publish()
	first := <-l.calls
	publish()
	p.Tick()
	l.goOn <- struct{}{}
	second, third := <-l.calls, <-l.calls
	if first != "append" || second != "roll" || third != "append" {
		t.Errorf("%s, %s, %s; want append, roll, append", first, second, third)
	}
	l.goOn <- struct{}{}
	p.Close(errcode.New(errcode.ShuttingDown, "", ""))
}

func TestGroupFitsIntoSegment(t *testing.T) {
	l := &heldLog{calls: make(chan string, 8), goOn: make(chan struct{}, 8)}
	p := Open(storage.Partition{Topic: "t"}, l, Options{PublishTimeout: time.Minute, Set: Settings{MessageBytes: 1 << 20, SegmentBytes: 8 << 10}})
	outcomes := make(settled, 8)
	for i := range 4 { // the first is written by itself, the others wait meanwhile: two fit together
		if err := p.Publish(nil, &record.Record{Value: make([]byte, 3000)}, outcomes); err != nil {
			t.Fatal(err)
		}
		if i == 0 {
			<-l.calls
		}
	}
	for range 4 {
		l.goOn <- struct{}{}
	}
	for range 4 {
		if o := <-outcomes; o.Err != nil {
			t.Fatal(o.Err)
		}
	}
	p.Close(errcode.New(errcode.ShuttingDown, "", ""))
	if n := len(l.calls); n != 2 {
		t.Errorf("%d groups were written after the first, want 2", n)
	}
}
