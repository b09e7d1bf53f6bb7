package commitlog

import (
	"context"
	"errors"
	"math"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// produceNumbered produces a batch of one record for each sequence number, with acks=1.
func (p *publisher) produceNumbered(sequences ...int32) {
	p.t.Helper()
	for _, n := range sequences {
		var builder record.Builder
		builder.Reset(nil)
		builder.Append(&record.Record{})
		b, done := builder.Finish(0, -1), make(chan Outcome, 1)
		b.SetProducer(7, 0, n)
		p.got = append(p.got, done)
		if err := p.part.Produce(nil, Batches{Bytes: b, Records: 1, LeaderOnly: true}, settled(done)); err != nil {
			p.t.Fatal(err)
		}
	}
}

func (p *publisher) wantOutcomes(want string) {
	p.t.Helper()
	if got := p.outcomes(); got != want {
		p.t.Errorf("got %s, want %s", got, want)
	}
}

func TestSequencesFollowTheLogAfterFailedWrite(t *testing.T) {
	for _, row := range []struct {
		name        string
		err         error
		lost        bool
		code, again string
	}{
		{"full disk", &logio.FullError{Err: errors.New("full")}, true, "STORAGE_FULL", "1"},
		{"unknown and lost", logio.ErrUnknown, true, "STORAGE_UNKNOWN", "1"},
		{"unknown and recovered", logio.ErrUnknown, false, "STORAGE_UNKNOWN", "=1"},
	} {
		t.Run(row.name, func(t *testing.T) {
			l := &memoryLog{gate: make(chan struct{}), begun: make(chan struct{}, 9)}
			p := openOn(t, l, 0)
			p.produceNumbered(0)
			<-l.begun
			p.produceNumbered(1, 0, 1)
			l.gate <- struct{}{}
			<-l.begun
			l.fail, l.lost = row.err, row.lost
			close(l.gate)
			p.wantOutcomes("0 " + row.code + " =0 " + row.code)
			p.produceNumbered(1, 2)
			p.wantOutcomes(row.again + " 2")
		})
	}
}

func TestNumberedBatchIsRefusedWhileLogCannotBeRead(t *testing.T) {
	p := openOn(t, &memoryLog{down: errors.New("offline")}, 0)
	p.produceNumbered(0)
	p.wantOutcomes("STORAGE_UNAVAILABLE")
}

// cuttableLog makes a memoryLog a ReplicaLog.
type cuttableLog struct {
	*memoryLog
	uncalledCopy
}

// uncalledCopy has the other methods of a ReplicaLog. It is nested, so that those of memoryLog take precedence.
type uncalledCopy struct{ nestedCopy }

type nestedCopy struct{ ReplicaLog }

func (cuttableLog) Epochs(context.Context) ([]storage.EpochStart, error) { return nil, nil }
func (cuttableLog) BeginEpoch(context.Context, record.Epoch) error       { return nil }
func (cuttableLog) SegmentOf(record.Offset) (_, _ record.Offset)         { return 0, math.MaxInt64 }
func (cuttableLog) LogStart() record.Offset                              { return 0 }

func (l cuttableLog) CutBack(_ context.Context, next record.Offset) error {
	l.batches = slices.DeleteFunc(l.batches, func(b record.Batch) bool { return b.BaseOffset() >= next })
	return nil
}

// otherBrokers is a Driver and a Remote that passes forwarded groups to the test.
type otherBrokers struct {
	Driver
	Remote
	forward func(Forwarded) Answer
}

func (otherBrokers) Queue(replica.Effect)                       {}
func (otherBrokers) Confirm(context.Context) error              { return nil }
func (otherBrokers) Wake() time.Time                            { return time.Time{} }
func (otherBrokers) Written()                                   {}
func (otherBrokers) Bind(*Partition)                            {}
func (otherBrokers) Follow(bool)                                {}
func (otherBrokers) SetLeader(Leader)                           {}
func (otherBrokers) KeepStart(record.Offset)                    {}
func (otherBrokers) End() record.Offset                         { return 0 }
func (otherBrokers) Away() error                                { return nil }
func (o otherBrokers) Forward(g Forwarded, answer func(Answer)) { answer(o.forward(g)) }

// leadOneFollower makes p the leader of two replicas, with a lease of a minute. confirm reports the follower's end.
func leadOneFollower(t *testing.T, l *memoryLog) (p *publisher, r *Replica, confirm func(record.Offset)) {
	return leadOneFollowerVia(t, l, otherBrokers{})
}

// leadOneFollowerVia is leadOneFollower with the way to later leaders.
func leadOneFollowerVia(t *testing.T, l *memoryLog, later Remote) (p *publisher, r *Replica, confirm func(record.Offset)) {
	p = openOn(t, l, time.Hour)
	p.part.Replicate(func() Remote { return later }, func() bool { return true })
	self, other := replica.Incarnation{Broker: 1, Number: 1}, replica.Incarnation{Broker: 2, Number: 1}
	r, err := p.part.Attach(t.Context(), Attachment{
		Log: cuttableLog{memoryLog: l}, Driver: otherBrokers{}, Self: self, Settings: replica.Settings{MinInSync: 2, LagMax: time.Hour}, Epoch: -1,
		Lease:      time.Now().Add(time.Minute),
		Assignment: replica.Assignment{Version: 1, Leader: self, Replicas: []int32{1, 2}, InSync: []replica.Incarnation{self, other}},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = r.Step(replica.Closed{}) })
	return p, r, func(end record.Offset) {
		if _, err := r.Step(replica.Requested{By: other, Fetch: replica.Fetch{Leader: self, Offset: end}}); err != nil {
			t.Fatal(err)
		}
	}
}

func TestDuplicatesOfBothKindsWaitForTheHighWatermark(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &memoryLog{gate: make(chan struct{}), begun: make(chan struct{}, 9)}
		p, r, confirm := leadOneFollower(t, l)
		p.publish("a:1")
		<-l.begun
		p.produceNumbered(0, 0, 1) // one group
		close(l.gate)
		synctest.Wait()
		p.part.derived.producers.Drop() // the rebuild must read above the high watermark
		p.publish("b:1")
		p.produceNumbered(0, 1)
		synctest.Wait()
		for _, i := range []int{2, 4, 5, 6} {
			if len(p.got[i]) > 0 {
				t.Errorf("request %d was answered before its original was committed", i)
			}
		}
		confirm(2)
		_, _ = r.Step(replica.Closed{})
		p.wantOutcomes("0 1 =1 2 =0 =1 STORAGE_UNKNOWN")
	})
}

// unconfirmedLeader is the Driver of a leader whose followers do not answer.
type unconfirmedLeader struct{ otherBrokers }

func (unconfirmedLeader) Confirm(context.Context) error { return ErrAway }

func TestUnconfirmedLeaderRefusesNoSequenceAndNoExpectation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, _, _ := leadOneFollower(t, &memoryLog{})
		expectWrongly := func() {
			done := make(chan Outcome, 1)
			p.got = append(p.got, done)
			if err := p.part.PublishIf(nil, &record.Record{}, Conditions{Next: 9}, settled(done)); err != nil {
				t.Fatal(err)
			}
		}
		p.produceNumbered(0, 2)
		expectWrongly()
		p.wantOutcomes("0 SEQUENCE_GAP 10071")
		r := *p.part.route.Load()
		r.driver = unconfirmedLeader{}
		p.part.route.current.Store(&r)
		p.produceNumbered(2)
		expectWrongly()
		p.wantOutcomes("STORAGE_UNKNOWN STORAGE_UNAVAILABLE")
	})
}

func TestCutRestoresTheBatchesThatTruncatedOnesDisplaced(t *testing.T) {
	l := &memoryLog{}
	p, r, _ := leadOneFollower(t, l)
	p.produceNumbered(0, 1, 2, 3, 4, 5, 6)
	p.outcomes()
	first, second := l.batches[0], l.batches[1]
	if err := r.Cut(t.Context(), 1); err != nil {
		t.Fatal(err)
	}
	l.batches = append(l.batches, record.Emptied(1, 9, 1)) // from the next leader
	s, err := p.part.derived.producers.Current(scanner{l})
	if err != nil {
		t.Fatal(err)
	}
	if kept, cut := s.Producers.Admit(first, 9), s.Producers.Admit(second, 9); !kept.Duplicate || cut.Duplicate || cut.Err != nil {
		t.Errorf("the remaining batch: %+v; a truncated one: %+v", kept, cut)
	}
}

func TestNumberedBatchesThatFormerLeaderReturnsGoToTheNext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, answers := openOn(t, &memoryLog{}, 0), make(chan Answer)
		var firsts []int32
		others := otherBrokers{forward: func(g Forwarded) Answer {
			firsts = append(firsts, record.Batch(g.Batches).BaseSequence())
			return <-answers
		}}
		p.part.Replicate(func() Remote { return others }, func() bool { return true })
		p.part.SetLeader(Leader{Broker: 2})
		p.produceNumbered(0)
		synctest.Wait()
		p.produceNumbered(1, 2, 3)
		at := func(base record.Offset) Outcome { return Outcome{Base: base, N: 1, Durability: "disk"} }
		answers <- Answer{Outcome: at(0)}
		answers <- Answer{Each: []Outcome{at(1), {Err: unconfirmed(p.part.Address())}, {Err: notLeader(p.part.Address())}}}
		p.part.SetLeader(Leader{Broker: 3, Epoch: 1})
		answers <- Answer{Outcome: at(3)}
		if p.wantOutcomes("0 1 STORAGE_UNKNOWN 3"); !slices.Equal(firsts, []int32{0, 1, 3}) {
			t.Errorf("the groups began with %v", firsts)
		}
	})
}

func (cuttableLog) LimitRetention(func() record.Offset) {}
