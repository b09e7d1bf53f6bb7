package group

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// shop simulates a queue with paced members, in steps of 10 ms.
type shop struct {
	members Consumers
	r       *Records
	now     time.Time
	end     record.Offset
	workers []*worker
	lastID  Consumer

	deliveries int
	failed     []record.Offset
}

// outcome is what a worker does with a record.
type outcome uint8

const (
	acks outcome = iota
	skips
	crashes // it is started again at once
	hangs
)

type job struct {
	off     record.Offset
	attempt int
	doneAt  time.Time
}

// worker processes the records in its buffer in their order.
type worker struct {
	takes   time.Duration
	threads int // 0: one
	batch   int // records that it collects before it acknowledges them
	does    func(record.Offset) outcome

	id      Consumer
	buffer  []job
	working []job
	got     int
}

func newShop(rules Rules, records record.Offset) *shop {
	s := &shop{members: Consumers{InFlightMax: 1000}, now: time.Unix(1000, 0), end: records}
	rules.Explicit = true
	s.r = NewRecords(rules, &s.members, 0, nil)
	return s
}

func (s *shop) hire(w *worker) *worker {
	s.workers = append(s.workers, w)
	s.join(w)
	return w
}

func (s *shop) join(w *worker) {
	s.lastID++
	w.id, w.buffer, w.working = s.lastID, nil, nil
	s.members.AddPaced(w.id)
}

func (s *shop) run(d time.Duration) {
	for end := s.now.Add(d); s.now.Before(end); s.now = s.now.Add(10 * time.Millisecond) {
		if s.now.Nanosecond() == 0 {
			s.members.Tick(s.now)
		}
		s.r.Tick(s.now)
		for _, f := range s.r.TakeFailures() {
			s.failed = append(s.failed, f.Offset)
			s.r.Ack(f.Offset)
		}
		for s.deliver() {
		}
		for _, w := range s.workers {
			s.work(w)
		}
	}
}

func (s *shop) deliver() bool {
	s.members.Isolating = s.r.HasSuspects()
	off, ok := s.r.Again()
	if !ok {
		if off = s.r.Next(); off == s.end || !s.r.Read(off, 0) {
			return false
		}
		s.r.Return(off)
	}
	choose := s.members.Choose
	if s.r.IsSuspect(off) {
		choose = s.members.ChooseAlone
	}
	id, ok := choose(AnyPartition)
	if ok {
		w := s.workers[slices.IndexFunc(s.workers, func(w *worker) bool { return w.id == id })]
		w.buffer = append(w.buffer, job{off: off, attempt: s.r.Deliver(s.now, off, id)})
		w.got++
		s.deliveries++
	}
	return ok
}

func (s *shop) work(w *worker) {
	if len(w.buffer) < w.batch {
		return
	}
	for {
		for len(w.buffer) > 0 && len(w.working) < max(w.threads, 1) {
			w.buffer[0].doneAt = s.now.Add(w.takes)
			w.working, w.buffer = append(w.working, w.buffer[0]), w.buffer[1:]
		}
		if len(w.working) == 0 || s.now.Before(w.working[0].doneAt) {
			return
		}
		j, does := w.working[0], acks
		if w.does != nil {
			does = w.does(j.off)
		}
		switch does {
		case acks:
			s.r.Reach(s.now, j.off, j.attempt)
			s.r.Ack(j.off)
		case hangs:
			return
		case crashes:
			s.r.Blame(w.id, false)
			s.r.Leave(s.now, w.id)
			s.members.Remove(w.id)
			s.join(w)
			return
		}
		w.working = w.working[1:]
	}
}

func (s *shop) want(t *testing.T, failed ...record.Offset) {
	t.Helper()
	if slices.Sort(s.failed); s.r.Position() != s.end || !slices.Equal(s.failed, failed) {
		t.Errorf("position %d of %d; given up: %v, want %v", s.r.Position(), s.end, s.failed, failed)
	}
}

// on returns a worker's behaviour that differs for some records.
func on(does outcome, bad ...record.Offset) func(record.Offset) outcome {
	return func(off record.Offset) outcome {
		if slices.Contains(bad, off) {
			return does
		}
		return acks
	}
}

func TestOnlyRecordThatCausesCrashesIsGivenUp(t *testing.T) {
	for limit := 1; limit <= 3; limit++ {
		for _, takes := range []time.Duration{0, 100 * time.Millisecond, 7 * time.Second} {
			for workers := 1; workers <= 3; workers++ {
				t.Run(fmt.Sprintf("max_deliver %d, %s, %d workers", limit, takes, workers), func(t *testing.T) {
					s := newShop(Rules{AckWait: 30 * time.Second, DeliverMax: limit}, 50)
					for i := range workers {
						s.hire(&worker{takes: takes, threads: 1 + 3*i, does: on(crashes, 0, 7, 8, 49)})
					}
					s.run(10*time.Second + 150*takes)
					s.want(t, 0, 7, 8, 49)
				})
			}
		}
	}
}

func TestHungMemberGivesUpNoRecordThatOthersProcess(t *testing.T) {
	for limit := 1; limit <= 2; limit++ {
		s := newShop(Rules{AckWait: time.Second, DeliverMax: limit}, 200)
		s.hire(&worker{does: on(hangs, 0)})
		s.hire(&worker{takes: 100 * time.Millisecond})
		s.run(time.Minute)
		s.want(t)
	}
}

func TestOnlyMemberThatHangsHasTimeToBeReplaced(t *testing.T) {
	s := newShop(Rules{AckWait: time.Second, DeliverMax: 2}, 50)
	w := s.hire(&worker{does: on(hangs, 0)})
	s.run(10 * time.Second)
	w.does = on(crashes, 0)
	s.run(time.Minute)
	s.want(t, 0)
}

func TestMemberThatAcknowledgesNothingGivesAllRecordsUp(t *testing.T) {
	s := newShop(Rules{AckWait: 100 * time.Millisecond, DeliverMax: 2}, 3)
	s.hire(&worker{does: on(skips, 0, 1, 2)})
	s.run(3 * time.Second)
	if s.want(t, 0, 1, 2); s.deliveries != 6 {
		t.Errorf("%d deliveries", s.deliveries)
	}
}

func TestSlowMemberGetsEachRecordOnce(t *testing.T) {
	for _, takes := range []time.Duration{100 * time.Millisecond, 800 * time.Millisecond} {
		s := newShop(Rules{AckWait: time.Second, DeliverMax: 1}, 60)
		s.hire(&worker{takes: takes})
		s.run(time.Minute)
		if s.want(t); s.deliveries != 60 {
			t.Errorf("%s: %d deliveries", takes, s.deliveries)
		}
	}
}

func TestSkippedRecordsDoNotDelayOthersForTheirBackoff(t *testing.T) {
	s := newShop(Rules{AckWait: 30 * time.Second, Backoff: []time.Duration{time.Second, 5 * time.Minute}, DeliverMax: 3}, 2)
	s.hire(&worker{does: on(skips, 0, 1)})
	s.run(2 * time.Second)
	s.end = 10_000
	s.run(30 * time.Second)
	if done := s.r.DoneAbove().Count(); done != 9998 {
		t.Errorf("%d later records are done", done)
	}
	s.run(40 * time.Minute)
	s.want(t, 0, 1)
}

func TestWindowFollowsTheSpeedOfAMember(t *testing.T) {
	for _, row := range []struct {
		name     string
		worker   worker
		after    time.Duration
		min, max int // records that it has got then
	}{
		{"slow", worker{takes: 200 * time.Millisecond}, 10 * time.Second, 48, 70},
		{"fast", worker{}, time.Second, 90_000, 100_000},
		{"concurrent", worker{takes: 10 * time.Second, threads: 50}, 200 * time.Second, 950, 1200},
		{"in batches", worker{batch: 100}, 10 * time.Second, 10_000, 1_000_000},
	} {
		s := newShop(Rules{AckWait: time.Minute}, 1_000_000)
		w := s.hire(&row.worker)
		if s.run(row.after); w.got < row.min || w.got > row.max {
			t.Errorf("%s: it has got %d records", row.name, w.got)
		}
	}
}

func TestSecondMemberGetsPartOfALaterBacklog(t *testing.T) {
	s := newShop(Rules{AckWait: time.Minute}, 5000)
	first := s.hire(&worker{})
	s.run(3 * time.Second)
	first.takes, s.end = 200*time.Millisecond, 5100
	s.run(time.Second)
	second := s.hire(&worker{})
	if s.run(time.Second); second.got < 70 {
		t.Errorf("it has got %d of 100 records", second.got)
	}
}

func TestRetriedRestoresDelaysAndSuspects(t *testing.T) {
	s := newShop(Rules{AckWait: time.Minute, DeliverMax: 5}, 3)
	w := s.hire(&worker{takes: time.Hour})
	s.run(time.Second)
	s.r.Nak(s.now, 0, 1, time.Hour)
	s.r.Blame(w.id, false)
	s.r.Leave(s.now, w.id)
	next := newShop(s.r.rules, 3)
	next.r.SetRetries(s.r.Retried(true))
	w = next.hire(&worker{takes: time.Second})
	if next.run(time.Second); w.got != 1 || w.working[0].off != 1 || w.working[0].attempt != 2 {
		t.Errorf("it has got %d records: %v", w.got, w.working)
	}
	if next.run(time.Minute); w.got != 2 {
		t.Errorf("it has got %d records within the delay", w.got)
	}
	next.run(time.Hour)
	next.want(t)
}

// If a suspect record stayed among the other records, Again would return it while no member can receive it, and the
// caller would spin.
func TestWaitingSuspectsAreSetApartWhenMaxDeliverIsAdded(t *testing.T) {
	now, rules := time.Unix(1, 0), Rules{Explicit: true, AckWait: time.Minute}
	members := &Consumers{InFlightMax: 10}
	r := NewRecords(rules, members, 0, nil)
	members.AddPaced(1)
	for off := range record.Offset(2) {
		r.Read(off, 0)
		r.Deliver(now, off, 1)
	}
	r.Blame(1, false)
	r.Leave(now, 1)
	members.Remove(1)

	rules.DeliverMax = 3
	r.SetRules(rules)
	members.AddPaced(2)
	r.Deliver(now, 0, 2)
	if off, ok := r.Again(); ok || !r.HasSuspects() {
		t.Errorf("Again returns %d, %v while the only member has a suspect", off, ok)
	}
}
