package view

import (
	"container/heap"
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
func (v *View) deadlineOf(e *entry, ttl time.Duration) int64 {
	if rules := &v.note.Rules; rules.PerSubject != 1 { // as in JetStream: no message expires before a marker would
		ttl = max(ttl, rules.MarkerTTL)
	}
	return e.reaches(ttl)
}

// reaches returns when the message has an age.
func (e *entry) reaches(age time.Duration) int64 {
	return min(e.written, math.MaxInt64-age.Milliseconds()) + age.Milliseconds()
}

func (v *View) addDeadline(e *entry, ttl time.Duration) {
	if len(v.deadlines) > 2*int(v.window.live)+64 {
		v.deadlines = slices.DeleteFunc(v.deadlines, func(d deadline) bool {
			_, live := v.window.find(d.offset)
			return !live
		})
		heap.Init(&v.deadlines)
	}
	v.deadlines = append(v.deadlines, deadline{v.deadlineOf(e, ttl), e.offset})
	heap.Push(&v.deadlines, nil)
}

func (v *View) expireByTTL(now int64) {
	for len(v.deadlines) > 0 && v.deadlines[0].time <= now {
		if i, ok := v.window.find(v.deadlines[0].offset); ok {
			v.expire(i)
		}
		heap.Pop(&v.deadlines)
	}
}

func (v *View) expire(i int32) {
	if e := v.window.at(i); v.remove(i) && v.note.Rules.MarkerTTL > 0 && !e.marker {
		v.lapsed = append(v.lapsed, e.offset)
	}
}

// ageDue returns when the oldest message exceeds MaxAge.
func (v *View) ageDue() int64 {
	if age := v.note.Rules.MaxAge; age > 0 {
		if e := v.window.aging(); e != nil {
			return e.reaches(age)
		}
	}
	return math.MaxInt64
}

// Expire removes the messages whose time is over, as far as the view has them. It returns when the next one is due, or
// math.MaxInt64. Times are in milliseconds.
func (v *View) Expire(now int64) (due int64) {
	v.expireByTTL(now)
	for due = v.ageDue(); due <= now; due = v.ageDue() {
		v.expire(v.window.aged)
	}
	if len(v.deadlines) > 0 {
		return min(due, v.deadlines[0].time)
	}
	return due
}

// Lapsed returns the expired messages since the last call that were the last of their subjects, and need a marker.
func (v *View) Lapsed() []record.Offset {
	all := v.lapsed
	v.lapsed = nil
	return all
}

// HasExpired reports whether the time of a message is over.
func (v *View) HasExpired(off record.Offset, r *record.Record, now int64) bool {
	e, m := v.describe(off, r)
	age := v.note.Rules.MaxAge
	return age > 0 && !e.lasting && e.reaches(age) <= now || m.TTL > 0 && v.deadlineOf(&e, m.TTL) <= now
}
