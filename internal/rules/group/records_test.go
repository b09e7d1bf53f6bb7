package group

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// walk drives Records as the server does, with random members that acknowledge, refuse, time out and leave.
type walk struct {
	*testing.T
	rnd     *rand.Rand
	rules   Rules
	r       *Records
	now     time.Time
	keys    []uint64 // of the log's records; gone is a hole
	held    map[record.Offset]flight
	done    map[record.Offset]bool
	members Consumers
	second  map[record.Offset]bool // records that were reopened: later ones with their key may be done
}

type flight struct {
	member  Consumer
	attempt int
}

const gone = ^uint64(0)

// deliver sends one record if possible.
func (w *walk) deliver() bool {
	off, ok := w.r.Again()
	for next := w.r.Next(); !ok && !w.r.Full(); next++ {
		if next >= record.Offset(len(w.keys)) {
			return false
		}
		if w.keys[next] != gone {
			off, ok = next, w.r.Read(next, w.keys[next])
		}
	}
	if !ok {
		return false
	}
	if w.r.State(off) != Available || w.done[off] {
		w.Fatalf("record %d is delivered in state %d", off, w.r.State(off))
	}
	if f, ok := w.held[off]; ok {
		w.Fatalf("record %d is in flight twice: %+v", off, f)
	}
	if w.rules.KeyOrder && w.keys[off] != 0 {
		for other := range w.held {
			if w.keys[other] == w.keys[off] {
				w.Fatalf("records %d and %d with key %d are in flight together", other, off, w.keys[off])
			}
		}
		for o := range off {
			if w.keys[o] == w.keys[off] && !w.done[o] && !w.second[o] {
				w.Fatalf("record %d is delivered before %d with the same key", off, o)
			}
		}
	}
	member := Consumer(1 + w.rnd.IntN(4))
	w.held[off] = flight{member, w.r.Deliver(w.now, off, member)}
	return true
}

func (w *walk) any() (record.Offset, flight, bool) {
	all := make([]record.Offset, 0, len(w.held))
	for off := range w.held {
		all = append(all, off)
	}
	if len(all) == 0 {
		return 0, flight{}, false
	}
	slices.Sort(all)
	off := all[w.rnd.IntN(len(all))]
	return off, w.held[off], true
}

func (w *walk) ack(off record.Offset) {
	if !w.r.Ack(off) {
		w.Fatalf("record %d cannot be acknowledged", off)
	}
	delete(w.held, off)
	w.done[off] = true
}

func (w *walk) failures() {
	for _, f := range w.r.TakeFailures() {
		if w.rules.DeliverMax > 0 && f.Attempts > w.rules.DeliverMax {
			w.Fatalf("record %d was delivered %d times", f.Offset, f.Attempts)
		}
		w.ack(f.Offset)
	}
}

func (w *walk) step() {
	off, f, ok := w.any()
	switch n := w.rnd.IntN(20); {
	case n < 8 || !ok:
		w.deliver()
	case n < 14:
		w.ack(off)
	case n == 14:
		delay := time.Duration(w.rnd.IntN(3)) * time.Second
		if !w.r.Nak(w.now, off, f.attempt, delay) || w.r.Nak(w.now, off, f.attempt, 0) {
			w.Fatalf("record %d: one refusal must count", off)
		}
		delete(w.held, off)
	case n == 15:
		if !w.r.Extend(w.now, off, f.attempt) || w.r.Extend(w.now, off, f.attempt+1) {
			w.Fatalf("record %d: wrong answer to an extension", off)
		}
	case n == 16 && w.rules.Explicit:
		if !w.r.Terminate(off, f.attempt, "test") {
			w.Fatalf("record %d is not terminated", off)
		}
		delete(w.held, off)
	case n == 17:
		w.r.Leave(w.now, f.member)
		for o, other := range w.held {
			if other.member == f.member {
				delete(w.held, o)
			}
		}
	case n == 18 && w.rnd.IntN(2) == 0:
		w.reopen(record.Offset(w.rnd.IntN(len(w.keys))))
	case n == 18:
		w.pass(time.Duration(w.rnd.IntN(3000)) * time.Millisecond)
	case w.rnd.IntN(10) == 0: // retention
		start := min(w.r.Position()+record.Offset(w.rnd.IntN(4)), record.Offset(len(w.keys)))
		w.r.Trim(start)
		for o := range start {
			w.done[o] = true
			delete(w.held, o)
		}
	}
	w.failures()
}

func (w *walk) reopen(off record.Offset) {
	if w.keys[off] == gone || off >= w.r.Next() {
		return
	}
	if w.r.Reopen(off, w.keys[off]) != w.done[off] {
		w.Fatalf("record %d: done is %v", off, w.done[off])
	}
	delete(w.done, off)
	w.second[off] = true
}

// pass lets time pass. Acknowledgements become due.
func (w *walk) pass(d time.Duration) {
	w.now = w.now.Add(d)
	w.r.Tick(w.now)
	for off := range w.held {
		if w.r.State(off) != InFlight {
			delete(w.held, off)
		}
	}
	for _, f := range w.r.failures {
		delete(w.held, f.Offset)
	}
}

func (w *walk) check() {
	inFlight := make(map[Consumer]int)
	for _, f := range w.held {
		inFlight[f.member]++
	}
	for id := range Consumer(5) {
		if got := w.members.InFlight(id); got != inFlight[id] {
			w.Fatalf("member %d has %d records, and %d are counted", id, inFlight[id], got)
		}
	}
	for off := range record.Offset(len(w.keys)) {
		if w.keys[off] == gone {
			continue
		}
		state := w.r.State(off)
		if _, held := w.held[off]; held != (state == InFlight) || w.done[off] != (state == Done) {
			w.Fatalf("record %d is in state %d; in flight: %v, done: %v", off, state, held, w.done[off])
		}
	}
}

// checkCounts compares the counters and summaries with a walk over all open records.
func (w *walk) checkCounts() {
	r := w.r
	want := Deliveries{Next: r.NextNew()}
	redelivered := 0
	from := record.Offset(w.rnd.IntN(len(w.keys)))
	var later []record.Offset
	var unsent Ranges
	states := make(map[RecordState]int)
	for _, off := range r.OpenOffsets() {
		o, _ := r.open.get(off)
		states[r.State(off)]++
		if o.attempts > 1 {
			redelivered++
		}
		if off >= from {
			later = append(later, off)
		}
		if o.attempts > 0 || off < r.DeliveredBefore() {
			want.Delivered++
			want.Since = max(want.Since, r.deliveriesSince(off, o.first))
		} else {
			want.Undelivered++
			unsent = unsent.Add(Range{From: off, To: off + 1})
			want.Next = min(want.Next, off)
		}
	}
	if got := r.Deliveries(); got != want || r.Redelivered() != redelivered || !slices.Equal(r.OpenFrom(from), later) {
		w.Fatalf("got %+v, %d and %v, want %+v, %d and %v", got, r.Redelivered(), r.OpenFrom(from), want, redelivered, later)
	}
	if got := r.UnsentRanges(); !slices.Equal(got, unsent) {
		w.Fatalf("the unsent records are %v, want %v", got, unsent)
	}
	inFlight, delayed := r.Count()
	if inFlight != states[InFlight] || delayed != states[Delayed] || r.IsBusy(w.now) != (states[Available] < r.Open()) {
		w.Fatalf("%d records in flight, %d delayed, busy: %t; want %v", inFlight, delayed, r.IsBusy(w.now), states)
	}
}

func TestDeliveriesEqualARecountAfterARestart(t *testing.T) {
	w := walk{T: t, rnd: rand.New(rand.NewPCG(1, 7)), keys: make([]uint64, 200), now: time.Unix(1000, 0)}
	w.r = NewRecords(Rules{Explicit: true}, &w.members, 0, Ranges{{From: 150, To: 151}})
	w.members.Add(1)
	stored := make(map[record.Offset]Retry)
	for range 60 {
		stored[record.Offset(w.rnd.IntN(150))] = Retry{Attempts: 1 + w.rnd.IntN(2), Until: w.now.Add(time.Hour), Phase: PhaseWaiting}
	}
	w.r.SetRetries(stored)
	for off := range record.Offset(len(w.keys)) {
		w.checkCounts()
		if w.r.Read(off, 0) && w.rnd.IntN(4) > 0 {
			w.r.Deliver(w.now, off, 1)
		}
	}
	for _, off := range w.rnd.Perm(len(w.keys)) {
		w.r.Ack(record.Offset(off))
		w.checkCounts()
	}
}

func TestRecordsRandomWalks(t *testing.T) {
	for seed := range uint64(200) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			rnd := rand.New(rand.NewPCG(seed, 7))
			w := walk{
				T: t, rnd: rnd, now: time.Unix(1000, 0), held: make(map[record.Offset]flight),
				done: make(map[record.Offset]bool), second: make(map[record.Offset]bool),
			}
			w.rules = Rules{Explicit: seed%4 > 0, AckWait: 2 * time.Second, DeliverMax: rnd.IntN(4), KeyOrder: seed%2 == 1}
			for range 120 {
				w.keys = append(w.keys, []uint64{0, 1, 1, 2, 3, 4, gone}[rnd.IntN(7)])
			}
			w.keys = append(w.keys, 0)
			w.r = NewRecords(w.rules, &w.members, 0, nil)
			for id := range Consumer(4) {
				w.members.Add(id + 1)
			}
			for range 400 {
				w.step()
				w.check()
				w.checkCounts()
			}
			for range 10 * len(w.keys) { // everybody works now
				for w.deliver() {
				}
				for off, _, ok := w.any(); ok; off, _, ok = w.any() {
					w.ack(off)
				}
				w.pass(time.Second)
				w.failures()
			}
			if end := record.Offset(len(w.keys)); w.r.Position() != end || w.r.open.count > 0 ||
				len(w.r.open.chunks) > 0 || len(w.r.keys) > 0 || w.r.held != 0 || len(w.r.ready) > 0 {
				t.Fatalf("at the end the position is %d of %d; %+v", w.r.Position(), end, w.r)
			}
		})
	}
}

func TestNewRecordsSkipsDoneRecords(t *testing.T) {
	r := NewRecords(Rules{}, &Consumers{}, 3, Ranges{{To: 2}, {From: 3, To: 5}, {From: 6, To: 8}})
	if r.Position() != 5 || r.Next() != 5 {
		t.Fatalf("position %d, next %d", r.Position(), r.Next())
	}
	for off, want := range map[record.Offset]bool{5: true, 6: false, 7: false, 8: true} {
		if got := r.State(off) == Available; got != want {
			t.Errorf("record %d is available: %v", off, got)
		}
	}
}

func TestReadStopsWhenTooManyRecordsWait(t *testing.T) {
	r := NewRecords(Rules{Explicit: true, AckWait: time.Second, KeyOrder: true}, &Consumers{}, 0, nil)
	for off := record.Offset(0); !r.Full(); off++ {
		if r.Read(off, 1) != (off == 0) {
			t.Fatalf("record %d", off)
		}
	}
	if r.Next() != HeldMax+1 {
		t.Errorf("%d records were read", r.Next())
	}
	r.Deliver(time.Now(), 0, 1)
	r.Ack(0)
	if off, ok := r.Again(); !ok || off != 1 || r.Full() {
		t.Errorf("after the first one: %d %v, full: %v", off, ok, r.Full())
	}
}

func TestBackoffReplacesAckWait(t *testing.T) {
	r := NewRecords(Rules{Explicit: true, AckWait: time.Hour, Backoff: []time.Duration{time.Second, time.Minute}}, &Consumers{}, 0, nil)
	now := time.Unix(0, 0)
	r.Read(0, 0)
	for _, want := range []time.Duration{time.Second, time.Minute, time.Minute} {
		r.Deliver(now, 0, 1)
		if got := r.Deadline().Sub(now); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
		now = r.Deadline()
		r.Tick(now)
	}
}

func TestChooseSpreadsEvenlyAroundBlockedMembers(t *testing.T) {
	c := Consumers{InFlightMax: 40}
	for id := range Consumer(4) {
		c.Add(id + 1)
	}
	c.Block(2, true)
	for range 30 {
		id, ok := c.Choose(AnyPartition)
		if !ok {
			t.Fatal("no member has room")
		}
		c.Move(id, 1)
	}
	if id, ok := c.Choose(AnyPartition); ok {
		t.Errorf("member %d has %d of %d records and gets more", id, c.InFlight(id), c.Window())
	}
	for id, want := range map[Consumer]int{1: 10, 2: 0, 3: 10, 4: 10} {
		if got := c.InFlight(id); got != want {
			t.Errorf("member %d has %d records, want %d", id, got, want)
		}
	}
	c.Move(3, -1)
	if id, _ := c.Choose(AnyPartition); id != 3 {
		t.Errorf("member %d is chosen", id)
	}
}

// A short window doubles each time the member runs out of records, and shrinks to shortMin while the member always has
// a record left.
func TestShortWindowFollowsTheMember(t *testing.T) {
	c := Consumers{InFlightMax: 1000, Short: true}
	c.Add(1)
	fill := func() (n int) {
		for ; c.HasRoom(AnyPartition); n++ {
			id, _ := c.Choose(AnyPartition)
			c.Move(id, 1)
		}
		return n
	}
	for _, want := range []int{3, 6, 12, 24} {
		if got := fill(); got != want {
			t.Errorf("got %d records, want %d", got, want)
		}
		for range want {
			c.Move(1, -1)
		}
	}
	for range 50_000 { // it always has a record left
		fill()
		c.Move(1, -1)
	}
	if got := c.InFlight(1) + fill(); got != shortMin {
		t.Errorf("a steady member has %d records, want %d", got, shortMin)
	}
}

func TestRetriedRestoresTheCountOfDeliveries(t *testing.T) {
	rules, now := Rules{Explicit: true, AckWait: time.Second, DeliverMax: 3}, time.Unix(0, 0)
	r := NewRecords(rules, &Consumers{}, 0, nil)
	for off := range record.Offset(3) {
		r.Read(off, 0)
		r.Deliver(now, off, 1)
	}
	r.Nak(now, 1, 1, 0)
	if got := r.Retried(false); len(got) != 1 || got[1].Attempts != 1 {
		t.Errorf("changed: %v", got)
	}
	if got := r.Retried(false); len(got) != 0 {
		t.Errorf("nothing has changed, and %v is returned", got)
	}
	r.Deliver(now, 1, 1)
	all := r.Retried(true)
	if len(all) != 1 || all[1].Attempts != 1 {
		t.Errorf("all: %v", all)
	}
	next := NewRecords(rules, &Consumers{}, 0, nil)
	next.SetRetries(all)
	for off, want := range []int{1, 2, 1} {
		next.Read(record.Offset(off), 0)
		if got := next.Deliver(now, record.Offset(off), 1); got != want {
			t.Errorf("record %d is delivered for the %dth time, want %d", off, got, want)
		}
	}
}

func TestOpenRecordsAgreeWithMap(t *testing.T) {
	rnd := rand.New(rand.NewPCG(3, 4))
	var r openRecords
	want := make(map[record.Offset]openRecord)
	for range 20_000 {
		off := record.Offset(rnd.IntN(300))
		switch rnd.IntN(3) {
		case 0:
			o := openRecord{attempts: rnd.IntN(100)}
			r.set(off, o)
			want[off] = o
		case 1:
			r.remove(off)
			delete(want, off)
		}
		got, ok := r.get(off)
		if o, exists := want[off]; got != o || ok != exists || r.count != len(want) {
			t.Fatalf("record %d: got %+v, %v, want %+v, %v; %d of %d", off, got, ok, o, exists, r.count, len(want))
		}
	}
	if got := r.offsets(); !slices.Equal(got, slices.Sorted(maps.Keys(want))) {
		t.Errorf("got %v", got)
	}
}
