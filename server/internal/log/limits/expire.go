package limits

import (
	"container/heap"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// deadline is the time at which the message at an offset expires by its own TTL, in milliseconds.
type deadline struct {
	time   int64
	offset record.Offset
}

// deadlines is a heap. It may have messages that were removed otherwise.
type deadlines []deadline

func (d deadlines) Len() int           { return len(d) }
func (d deadlines) Less(i, j int) bool { return d[i].time < d[j].time }
func (d deadlines) Swap(i, j int)      { d[i], d[j] = d[j], d[i] }

// Push and Pop pass no elements, because these would be allocated.
func (d *deadlines) Push(any) {}
func (d *deadlines) Pop() any {
	*d = (*d)[:len(*d)-1]
	return nil
}

// deadlineOf returns when a message with a TTL expires.
func (inv *Inventory) deadlineOf(e *entry, ttl time.Duration) int64 {
	if rules := &inv.note.Rules; rules.PerSubject != 1 { // as in JetStream: no message expires before a marker would
		ttl = max(ttl, rules.MarkerTTL)
	}
	return e.reaches(ttl)
}

// reaches returns when the message has an age.
func (e *entry) reaches(age time.Duration) int64 {
	return min(e.written, math.MaxInt64-age.Milliseconds()) + age.Milliseconds()
}

func (inv *Inventory) addDeadline(e entry, ttl time.Duration, now int64) {
	e.written = min(e.written, now+inv.note.Rules.tolerance()) // a clock that was ahead may have dated it
	if len(inv.deadlines) > 2*int(inv.window.live)+64 {
		inv.deadlines = slices.DeleteFunc(inv.deadlines, func(d deadline) bool {
			_, live := inv.window.find(d.offset)
			return !live
		})
		heap.Init(&inv.deadlines)
	}
	inv.deadlines = append(inv.deadlines, deadline{inv.deadlineOf(&e, ttl), e.offset})
	heap.Push(&inv.deadlines, nil)
}

func (inv *Inventory) hasDeadlines() bool { return len(inv.deadlines) > 0 && !inv.note.Rules.Mirrored }

func (inv *Inventory) expireByTTL(now int64) {
	for inv.hasDeadlines() && inv.deadlines[0].time <= now {
		if i, ok := inv.window.find(inv.deadlines[0].offset); ok {
			if s := inv.timerOf(inv.window.at(i)); s != nil && !s.repeats { // a time to live is the usual end of a repetition
				inv.countDrop(i)
			}
			inv.expire(i)
		}
		heap.Pop(&inv.deadlines)
	}
}

func (inv *Inventory) expire(i int32) {
	if e := inv.window.at(i); inv.remove(i) && inv.note.Rules.MarkerTTL > 0 && !e.marker {
		inv.lapsed[e.subject] = e.offset
	}
}

// protectedAgeMin is the shortest MaxAge that is protected against a wrong clock. Shorter ones serve locks and jobs,
// which must expire on time also after a long outage.
const protectedAgeMin = 24 * time.Hour

// FollowsWallClock reports whether MaxAge is too short for that protection.
func (r *Rules) FollowsWallClock() bool { return 0 < r.MaxAge && r.MaxAge < protectedAgeMin }

// SetFound notes that the records below end were written by now, whatever their times say. It is not stored, because
// the present clock may be the wrong one.
func (inv *Inventory) SetFound(end record.Offset, now int64) {
	inv.found = Arrival{From: end, Time: now}
}

// SetClockLag sets by how many milliseconds the time of Expire may be ahead.
func (inv *Inventory) SetClockLag(lag int64) { inv.clockLag = max(lag, 0) }

// agedAt returns when a message exceeds MaxAge.
func (inv *Inventory) agedAt(e *entry) int64 {
	rules := &inv.note.Rules
	due := e.reaches(rules.MaxAge)
	if !rules.FollowsWallClock() {
		due += min(inv.clockLag, math.MaxInt64-max(due, 0))
	}
	if e.offset < inv.found.From {
		return min(due, inv.found.Time+rules.MaxAge.Milliseconds())
	}
	return due
}

// ageDue returns when the oldest message exceeds MaxAge.
func (inv *Inventory) ageDue() int64 {
	if inv.note.Rules.MaxAge > 0 {
		if e := inv.window.aging(); e != nil {
			return inv.agedAt(e)
		}
	}
	return math.MaxInt64
}

// Expire removes the messages whose time is over, as far as the inventory has them. It returns when the next one is
// due, or math.MaxInt64. Times are in milliseconds.
func (inv *Inventory) Expire(now int64) (due int64) {
	inv.expireByTTL(now)
	for due = inv.ageDue(); due <= now; due = inv.ageDue() {
		inv.countDrop(inv.window.aged)
		inv.expire(inv.window.aged)
	}
	inv.noteDrops(now)
	if inv.hasDeadlines() {
		return min(due, inv.deadlines[0].time)
	}
	return due
}

// Lapsed returns the expired messages since the last call that were the last of their subjects, and need a marker.
// They ascend.
func (inv *Inventory) Lapsed() []record.Offset {
	if len(inv.lapsed) == 0 {
		return nil
	}
	all := slices.Sorted(maps.Values(inv.lapsed))
	inv.lapsed = make(map[subjectID]record.Offset)
	return all
}

// ExpiresAt returns when the time of a message is over, or math.MaxInt64.
func (inv *Inventory) ExpiresAt(off record.Offset, r *record.Record) int64 {
	e, m := inv.describe(off, r)
	at := int64(math.MaxInt64)
	if inv.note.Rules.MaxAge > 0 && !e.lasting {
		at = inv.agedAt(&e)
	}
	if m.TTL > 0 {
		at = min(at, inv.deadlineOf(&e, m.TTL))
	}
	return at
}
