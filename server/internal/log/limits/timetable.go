package limits

import (
	"cmp"
	"container/heap"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/schedule"
)

// timer is a schedule without its record. Times are in milliseconds.
type timer struct {
	subject subjectID
	repeats bool
	offset  record.Offset
	last    record.Offset // of its last message; 0: it has stored none
	due     int64

	attempt int64 // time of the next attempt to store its message
	place   int   // in the queue; -1 during an attempt
}

// timerQueue is a heap. Messages with the same time keep the order of their schedules.
type timerQueue []*timer

func (q timerQueue) Len() int { return len(q) }

func (q timerQueue) Less(i, j int) bool {
	return cmp.Or(cmp.Compare(q[i].attempt, q[j].attempt), cmp.Compare(q[i].offset, q[j].offset)) < 0
}

func (q timerQueue) Swap(i, j int) {
	q[i], q[j] = q[j], q[i]
	q[i].place = i
	q[j].place = j
}

func (q *timerQueue) Push(element any) {
	s := element.(*timer)
	s.place = len(*q)
	*q = append(*q, s)
}

func (q *timerQueue) Pop() any {
	n := len(*q) - 1
	s := (*q)[n]
	s.place = -1
	(*q)[n] = nil
	*q = (*q)[:n]
	return s
}

// timetable has the schedules of an inventory.
type timetable struct {
	all       map[subjectID]*timer
	repeating map[*timer]schedule.Pattern
	failures  map[*timer]string // why the last attempt has failed
	queue     timerQueue
	dropped   int64 // not counted in the note yet
}

func (t *timetable) add(s *timer, pattern schedule.Pattern) {
	if t.all == nil {
		t.all = make(map[subjectID]*timer)
		t.repeating = make(map[*timer]schedule.Pattern)
		t.failures = make(map[*timer]string)
	}
	t.all[s.subject] = s
	if s.repeats {
		t.repeating[s] = pattern
	}
	s.attempt = s.due
	heap.Push(&t.queue, s)
}

func (t *timetable) dequeue(s *timer) {
	if s.place >= 0 {
		heap.Remove(&t.queue, s.place)
	}
}

func (t *timetable) requeue(s *timer, attempt int64) {
	t.dequeue(s)
	s.attempt = attempt
	heap.Push(&t.queue, s)
}

func (t *timetable) remove(s *timer) {
	t.dequeue(s)
	delete(t.all, s.subject)
	delete(t.repeating, s)
	delete(t.failures, s)
	if len(t.all) == 0 { // maps do not shrink
		*t = timetable{dropped: t.dropped}
	}
}

func (t *timetable) isOpen(turn Turn) bool {
	return t.all[turn.timer.subject] == turn.timer && turn.timer.due == turn.stored
}
