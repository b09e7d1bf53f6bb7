package staging

import (
	"log/slog"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
)

func message(id int, sequence uint64, bytes int) *Message {
	part := jetstream.BatchPart{ID: []byte(strconv.Itoa(id)), Sequence: sequence}
	return &Message{BatchPart: part, Record: &record.Record{Value: make([]byte, bytes)}, BytesMax: 1 << 20}
}

func commit(id int, sequence uint64, bytes int) *Message {
	m := message(id, sequence, bytes)
	m.Commits = true
	return m
}

func wantCode(t *testing.T, a *Area, owner Owner, m *Message, want int) {
	t.Helper()
	got := 0
	b, err := a.Add(owner, m)
	if err != nil {
		got = jetstream.Refuse(err).ErrCode
	} else if b != nil {
		b.Free()
	}
	if got != want {
		t.Fatalf("message %d of batch %s: %v, want code %d", m.Sequence, m.ID, err, want)
	}
}

func TestOpenBatchesAreLimitedUntilTheyExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := New(nil, slog.New(slog.DiscardHandler))
		for i := range brokerBatchesMax {
			owner := Owner{TopicID: strconv.Itoa(i / streamBatchesMax)}
			wantCode(t, a, owner, message(i, 1, 0), 0)
			if i == streamBatchesMax-1 {
				wantCode(t, a, owner, message(-1, 1, 0), 10210)
			}
		}
		wantCode(t, a, Owner{}, message(0, 1, 0), 10210)
		first := Owner{TopicID: "0"}
		<-time.After(idleMax - time.Second)
		wantCode(t, a, first, message(0, 2, 0), 0)
		<-time.After(idleMax - time.Second)
		wantCode(t, a, first, commit(0, 3, 0), 0)
		wantCode(t, a, first, commit(1, 2, 0), 10176)
		if len(a.open)+len(a.byStream) > 0 {
			t.Errorf("%d batches of %d streams are left", len(a.open), len(a.byStream))
		}
	})
}

func TestEveryEndOfABatchReturnsItsMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const room = 1 << 20
		memory := budget.New()
		memory.SetMax(2 * room)
		a := New(memory, slog.New(slog.DiscardHandler))
		for id := range 4 {
			wantCode(t, a, Owner{}, message(id, 1, room/16), 0)
		}
		wantCode(t, a, Owner{}, message(0, 2, room/4), 0)
		wantCode(t, a, Owner{}, commit(0, 3, 0), 10023)
		wantCode(t, a, Owner{}, commit(1, 2, 0), 0)
		wantCode(t, a, Owner{}, message(2, 3, 0), 10176)
		<-time.After(2 * idleMax)
		if !memory.Borrow(room) || memory.Borrow(1) {
			t.Error("the budget is not as before")
		}
	})
}
