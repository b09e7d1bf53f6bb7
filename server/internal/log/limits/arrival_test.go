package limits

import (
	"math"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
)

func TestMessagesExpireFromTheirArrival(t *testing.T) {
	const now, minute = 1_000_000, 60_000
	for _, timestamp := range []int64{-1, 7, now - 3000, now, now + 3000, math.MaxInt64} {
		l := leader{stored: new(removal.Feed)}
		l.restart(nil, now)
		times := Times{timestamp, timestamp}
		if l.Arrive(times, now) == (timestamp == now) || l.Arrive(times, now+1) {
			t.Fatalf("timestamp %d: only the first wrong one needs a note", timestamp)
		}
		l.SetRules(Rules{MaxAge: time.Minute}, l.End())
		l.store()
		for at, want := range map[int64]int64{now + minute - 1: 1, now + minute + 1000: 0} {
			l.restart([]record.Record{message("s", 1, timestamp)}, at)
			if l.Usage().Messages != want {
				t.Errorf("timestamp %d at %d: %+v", timestamp, at, l.Usage())
			}
		}
	}
}

func TestMergedArrivalsAreFewAndNeverEarly(t *testing.T) {
	const records, step = 20_000, 1700
	arrival := func(off record.Offset) int64 { return 1e12 + step*int64(off) }
	timestamp := func(off record.Offset) int64 {
		return [...]int64{7, arrival(off), arrival(off), 1e15, arrival(off) - 9000}[off%5]
	}
	v := New("t", Note{}, nil, false)
	for off := range record.Offset(records) {
		v.Arrive(Times{timestamp(off), timestamp(off)}, arrival(off))
		v.note.End++
	}
	if n := len(v.note.Arrivals); n > 500 {
		t.Errorf("%d arrivals", n)
	}
	for off := range record.Offset(records) {
		late := v.note.writtenAt(off, timestamp(off)) - arrival(off)
		if late < 0 || late > 1000+(arrival(records)-arrival(off))/mergeShare {
			t.Fatalf("record %d counts from %d ms after its arrival", off, late)
		}
	}
}

func TestRestoreArrivalsDatesTheRecordsThatACopyAlreadyHas(t *testing.T) {
	const timestamp, arrival = 1000, 9_000_000
	inv := replayed(Note{Rules: Rules{Restoring: true}}, message("a", 1, timestamp))
	inv.RestoreArrivals([]Arrival{{Since: arrival, Time: arrival}})
	if got := inv.window.at(inv.window.head).written; got != arrival {
		t.Errorf("the age of the record counts from %d, want %d", got, arrival)
	}
}
