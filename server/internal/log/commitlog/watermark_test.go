package commitlog

import (
	"context"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// cutLog is a log of which only the end is looked at.
type cutLog struct {
	Log // nil: what is not written here is not called
	end record.Offset
}

func (l *cutLog) End() record.Offset { return l.end }

// fallTo writes far beyond end, and has the log opened anew there.
func fallTo(p *Partition, l *cutLog, end record.Offset) {
	l.end = end + 1_000_000
	p.rules.raiseHighWatermark(p.Log(), l.end)
	l.end = end
	p.Reopened()
}

func TestTruncationsBeyondHistoryLimitNeverUnderreportLoss(t *testing.T) {
	l := &cutLog{}
	p := newPartition(storage.Partition{}, route{role: roleLeading, log: l}, Options{})
	const falls = 3 * truncationsMax
	for i := range falls {
		fallTo(p, l, record.Offset(i+1)) // the fall of number n goes to n
	}
	if p.Truncations() != falls || len(p.watermark.ends) != truncationsMax || p.HighWatermark() != falls {
		t.Fatalf("%d falls, %d of them told apart, high watermark %d", p.Truncations(), len(p.watermark.ends), p.HighWatermark())
	}
	for n := range uint64(falls) {
		end, fell := p.TruncatedSince(n)
		lowest, exact := record.Offset(n+1), n > falls-truncationsMax
		if !fell || end > lowest || exact && end != lowest {
			t.Errorf("after %d falls: lowest %d, %t, want %d", n, end, fell, lowest)
		}
	}
	if end, fell := p.TruncatedSince(falls); fell {
		t.Errorf("after the last one it fell to %d", end)
	}
	fallTo(p, l, 0)
	for n := range uint64(falls + 1) {
		if end, fell := p.TruncatedSince(n); !fell || end != 0 {
			t.Errorf("after %d falls and one to 0: %d, %t", n, end, fell)
		}
	}
}

// unsureLog has no answer for its first group, and may have written it.
type unsureLog struct {
	heldLog
	keeps bool // the end has moved when the answer comes
}

func (l *unsureLog) Append(_ context.Context, g logio.WriteGroup) error {
	if l.keeps {
		l.end.Store(int64(g.Next))
	}
	return logio.ErrUnknown
}

// Publishers are advised to read the log after an unknown outcome, so a record that was stored must be visible.
func TestRecordOfUnknownOutcomeIsVisibleAfterRecovery(t *testing.T) {
	for _, keeps := range []bool{false, true} {
		l := &unsureLog{keeps: keeps}
		p := Open(storage.Partition{Topic: "t"}, l, Options{PublishTimeout: time.Minute, Set: Settings{MessageBytes: 1 << 20}})
		grown := make(chan struct{}, 1)
		p.Watch(grown)
		outcomes := make(settled, 1)
		if err := p.Publish(nil, &record.Record{Value: []byte("v")}, outcomes); err != nil {
			t.Fatal(err)
		}
		if o := <-outcomes; o.Err == nil || o.Err.Code != errcode.StorageUnknown {
			t.Fatalf("outcome %+v", o)
		}
		if !keeps {
			if hw := p.HighWatermark(); hw != 0 {
				t.Errorf("before the recovery readers see %d records", hw)
			}
			l.end.Store(1)
			p.Reopened()
		}
		for p.HighWatermark() != 1 {
			<-grown
		}
		if end, fell := p.TruncatedSince(0); fell {
			t.Errorf("fell to %d", end)
		}
		p.Close(errcode.New(errcode.ShuttingDown, "", ""))
	}
}

// A recovered log accepts appends before it calls Reopened. The new record restores the old end offset, which must not
// hide the truncation.
func TestWriteBeforeReopenedReportsTheTruncation(t *testing.T) {
	l := &memoryLog{}
	p := openOn(t, l, 0)
	p.publish("kept")
	p.wantOutcomes("0")
	p.publish("lost")
	p.wantOutcomes("1")
	l.mu.Lock()
	l.batches = l.batches[:1]
	l.mu.Unlock()

	p.publish("new")
	p.wantOutcomes("1")
	p.part.Reopened()
	if end, fell := p.part.TruncatedSince(0); !fell || end != 1 {
		t.Errorf("TruncatedSince returns %d, %t, want 1", end, fell)
	}
	if p.part.Truncations() != 1 || p.part.HighWatermark() != 2 {
		t.Errorf("%d truncations and high watermark %d, want 1 and 2", p.part.Truncations(), p.part.HighWatermark())
	}
}
