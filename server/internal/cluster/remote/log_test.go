package remote

import (
	"context"
	"encoding/binary"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/peer"
)

// publish publishes one record and returns the outcome.
func publish(t *testing.T, to *topic) commitlog.Outcome {
	t.Helper()
	done := make(outcomes, 1)
	if err := to.user.Publish(nil, &record.Record{Value: []byte("v")}, done); err != nil {
		t.Fatal(err)
	}
	o, err := done.get()
	if err != nil {
		t.Fatal(err)
	}
	return o
}

func TestAppendNamesTheBrokerThatCannotBeReached(t *testing.T) {
	p := newPair(t, nil)
	to := p.create(1)
	defer to.close()
	for _, test := range []struct {
		name    string
		brokers map[int32]string
		want    string
	}{
		{"not running", nil, "t/0 is offline: broker 2 is not running; nothing was written; try again"},
		{"refused", map[int32]string{2: testenv.ReserveAddress(t)},
			"t/0 is offline: broker 2 cannot be reached: connection refused; nothing was written; try again"},
	} {
		p.user.Follow(test.brokers)
		if link := p.user.Link(2); link != nil {
			<-link.Tried()
		}
		if o := publish(t, to); o.Err == nil || o.Err.Code != errcode.StorageUnavailable || o.Err.Text() != test.want {
			t.Errorf("%s: %v", test.name, o.Err)
		}
	}
	if down := to.user.Down(); down == nil || !strings.HasPrefix(down.Text(), "partition t/0 is offline: broker 2 cannot be reached: connection refused;") {
		t.Errorf("the partition is offline: %v", down)
	}
}

func TestAppendToBrokerThatDoesNotLeadIsRefused(t *testing.T) {
	p := newPair(t, nil)
	to := p.create(1)
	defer to.close()
	p.mu.Lock()
	delete(p.parts, to.name.TopicID)
	p.mu.Unlock()
	if err := p.connected(); err != nil {
		t.Fatal(err)
	}
	if o := publish(t, to); o.Err == nil || o.Err.Code.Outcome() != errcode.Definite || o.Err.What != "broker 2 does not lead the partition" {
		t.Errorf("got %v", o.Err)
	}
}

// The restarted leader has lost records, and has already written new records at their offsets.
func TestRestartOfTheLeaderTruncates(t *testing.T) {
	p := newPair(t, nil)
	to := p.create(1)
	defer to.close()
	to.log.note(state{run: 1, fell: -1, end: 10})
	to.log.note(state{run: 2, fell: -1, opened: 7, end: 12})
	if end, fell := to.user.TruncatedSince(0); !fell || end != 7 || to.user.HighWatermark() != 12 {
		t.Errorf("truncated: %t, to %d; the high watermark is %d", fell, end, to.user.HighWatermark())
	}
}

// The next leader may lack a trim that was not answered, and its report may look like one from its earlier leadership.
func TestReportReplacesTheStartOfTheFormerLeader(t *testing.T) {
	p := newPair(t, nil)
	to := p.create(1)
	defer to.close()
	to.log.SetLeader(commitlog.Leader{Broker: 2})
	report := state{run: 1, fell: -1, start: 2, end: 10}
	to.log.note(report)
	to.log.KeepStart(7)
	kept := to.log.LogStart()
	to.log.note(report)
	if start := to.log.LogStart(); kept != 7 || start != 2 {
		t.Errorf("the start is %d before the report and %d after it, want 7 and 2", kept, start)
	}
}

func TestRefreshEndsWithItsDeadline(t *testing.T) {
	p := newPair(t, func(r *peer.Request) { r.Free() }) // never answers
	to := p.create(1)
	defer to.close()
	if err := p.connected(); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	want := "t/0 cannot be read now: broker 2 has not answered: the request has timed out; try again"
	if err := to.user.Refresh(ctx); err == nil || err.Text() != want || !errors.Is(err, commitlog.ErrCut) {
		t.Errorf("got %v", err)
	}
}

func TestMalformedAnswerEndsTheConnection(t *testing.T) {
	good := (&state{run: 1, fell: -1}).append([]byte{outcomeOK})
	answer := func(parts ...[]byte) func(*peer.Request) { return func(r *peer.Request) { r.Answer(parts...) } }
	offset := binary.BigEndian.AppendUint64(nil, 0)
	publishes := func(t *testing.T, to *topic) {
		if o := publish(t, to); o.Err == nil || o.Err.Code != errcode.StorageUnknown {
			t.Errorf("the outcome is %v", o.Err)
		}
	}
	reads := func(t *testing.T, to *topic) {
		if _, err := to.log.Fetch(t.Context(), 0, 100, nil); !errors.Is(err, commitlog.ErrCut) {
			t.Errorf("the error of the read is %v", err)
		}
	}
	for _, test := range []struct {
		name  string
		serve func(r *peer.Request)
		use   func(t *testing.T, to *topic)
	}{
		{"state is cut off", answer(good[:20]), publishes},
		{"fault is no JSON", answer([]byte{outcomeUnknown, '{'}), publishes},
		{"no outcomes", answer(good), publishes},
		{"too many outcomes", answer(good, appendOutcomes(nil, make([]commitlog.Outcome, 2))), publishes},
		{"offset before the answer", func(r *peer.Request) { r.Interim(appendEarly(nil, 0, 0)) }, publishes},
		{"records above the limit", answer(good, batch("one"), batch("two")), reads},
		{"data after a state", answer(good, offset), func(t *testing.T, to *topic) {
			if err := to.log.Refresh(t.Context()); !errors.Is(err, commitlog.ErrCut) {
				t.Errorf("the error is %v", err)
			}
		}},
		{"half an offset", answer(good, offset[:4]), func(t *testing.T, to *topic) {
			if off := to.log.FirstSince(t.Context(), 1); off != 0 {
				t.Errorf("the offset is %d", off)
			}
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			p := newPair(t, func(r *peer.Request) { test.serve(r); r.Free() })
			to := p.create(1)
			defer to.close()
			if err := p.connected(); err != nil {
				t.Fatal(err)
			}
			test.use(t, to)
			if err := <-p.ended; !errors.Is(err, errCodec) {
				t.Errorf("the connection has ended: %v", err)
			}
		})
	}
}

func TestMalformedRequestEndsTheConnection(t *testing.T) {
	p := newPair(t, nil)
	to := p.create(1)
	defer to.close()
	h := head{key: keyOf(to.name)}
	whole, wrong := h.append(nil), h
	wrong.id = -1
	for _, test := range []struct {
		name string
		kind peer.Kind
		body []byte
	}{
		{"head is cut off", peer.KindAppend, whole[:headBytes-1]},
		{"user is cut off", peer.KindAppend, append(whole[:headBytes-1:headBytes-1], 1)},
		{"negative partition", peer.KindState, wrong.append(nil)},
		{"no offset", peer.KindRead, whole},
		{"data after a request", peer.KindState, append(whole, 0)},
		{"no group", peer.KindAppend, whole},
		{"missing conditions", peer.KindAppend, append(whole, flagConditions, 0xff, 0xff, 0xff, 0xff)},
	} {
		if err := p.connected(); err != nil {
			t.Fatal(err)
		}
		if _, err := p.user.Link(2).Call(t.Context(), test.kind, test.body); !errors.Is(err, peer.ErrBroken) {
			t.Errorf("%s: %v", test.name, err)
		}
	}
}

// The next request on the same connection must still succeed.
func TestDamagedBatchIsRefused(t *testing.T) {
	p := newPair(t, nil)
	to := p.create(1)
	defer to.close()
	if err := p.connected(); err != nil {
		t.Fatal(err)
	}
	b := batch("v")
	b[len(b)-1] ^= 1
	answered := make(chan commitlog.Answer, 1)
	to.log.Forward(commitlog.Forwarded{Batches: b, Records: 1}, func(a commitlog.Answer) { answered <- a })
	if a := <-answered; a.Err == nil || a.Err.Code != errcode.BadBatch {
		t.Errorf("got %v", a.Err)
	}
	if o := publish(t, to); o.Err != nil || o.Base != 0 {
		t.Errorf("the next record: %+v", o)
	}
}

// A reader can be beyond the end if the log was truncated and the reader has not detected the truncation yet.
func TestReadBeyondTheLogReportsEndOfLog(t *testing.T) {
	p := newPair(t, nil)
	to := p.create(1)
	defer to.close()
	if err := p.connected(); err != nil {
		t.Fatal(err)
	}
	r, err := to.log.Reader(t.Context(), 0)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := r.Next(t.Context(), 5); !errors.Is(err, logio.ErrEnd) {
		t.Errorf("got %v", err)
	}
}

func TestReadContinuesAfterGap(t *testing.T) {
	p := newPair(t, nil)
	to := p.create(1)
	defer to.close()
	to.stored.mu.Lock()
	for _, base := range []record.Offset{0, 5} {
		b := record.Batch(batch("v"))
		b.SetBase(base)
		to.stored.batches = append(to.stored.batches, b)
	}
	to.stored.mu.Unlock()
	to.log.note(state{run: 1, fell: -1, end: 6})
	if err := p.connected(); err != nil {
		t.Fatal(err)
	}
	moved := make(chan struct{}, 1)
	to.leader.Watch(moved)
	defer to.leader.Unwatch(moved)
	for to.leader.Reopened(); to.leader.HighWatermark() < 6; {
		<-moved
	}
	r, err := to.log.Reader(t.Context(), 0)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Idle()
	for _, want := range []record.Offset{0, 5} {
		if b, err := r.Next(t.Context(), 6); err != nil || b.BaseOffset() != want {
			t.Fatalf("the batch is %v, %v; want the one at %d", b, err, want)
		}
	}
	e, err := to.log.Extent(t.Context(), 1, 6, 1<<20)
	if err != nil {
		t.Fatal(err)
	}
	if base, _ := e.Place(); base != 5 {
		t.Errorf("the extent begins at %d", base)
	}
}

func TestTruncationIsReportedOnce(t *testing.T) {
	p := newPair(t, nil)
	to := p.create(1)
	defer to.close()
	to.log.note(state{run: 1, fell: -1, end: 10})
	cut := state{run: 1, truncations: 1, fell: 7, end: 7}
	to.log.note(cut)
	cut.end = 12 // another answer, after new records
	to.log.note(cut)
	cut.end = 8
	to.log.note(cut)                              // an older answer
	to.log.note(state{run: 1, fell: -1, end: 10}) // one of before the truncation
	if n := to.user.Truncations(); n != 1 || to.user.HighWatermark() != 12 {
		t.Errorf("%d truncations; the high watermark is %d", n, to.user.HighWatermark())
	}
	if s := to.log.state(); s.truncations != 1 || s.end != 12 {
		t.Errorf("the known state is %+v", s)
	}
}

func TestCloseDoesNotWaitForLeaderThatDoesNotAnswer(t *testing.T) {
	p := newPair(t, func(r *peer.Request) { r.Free() }) // never answers
	to := p.create(1)
	defer to.close()
	if err := p.connected(); err != nil {
		t.Fatal(err)
	}
	s := to.send("v", commitlog.Link{})
	to.user.Drain(errcode.New(errcode.TopicDeleted, "the topic was deleted", ""))
	if o, err := s.done.get(); err != nil || o.Err == nil || o.Err.Code != errcode.StorageUnknown {
		t.Errorf("the outcome is %v, %v", o, err)
	}
}
