package limits

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/schedule"
)

// A schedule waits exactly as long as its message is not removed. So the stored removals also say which schedules have
// ended. All times are in milliseconds.

func (inv *Inventory) hasSchedulesAt(off record.Offset) bool {
	return inv.note.Rules.Schedules && off >= inv.note.Schedules.From
}

// applySchedules ends, continues and begins the schedules that a new record names.
func (inv *Inventory) applySchedules(e *entry, r *record.Record) {
	t := &inv.timetable
	if replaced := t.all[e.subject]; replaced != nil {
		inv.Remove(replaced.offset, nil)
	}
	h := schedule.Read(r)
	if len(h.Scheduler) > 0 {
		inv.continueSchedule(e.offset, &h)
	}
	if !h.IsSchedule() {
		return
	}
	s := &timer{subject: e.subject, offset: e.offset, repeats: h.Repeats(), due: r.Timestamp}
	pattern, err := h.ParsePattern()
	if err == nil { // otherwise the first attempt reports the error
		first, _ := pattern.First(time.UnixMilli(r.Timestamp))
		s.due = roundUp(first)
	}
	noted := inv.note.Schedules.Repeats
	if i, ok := slices.BinarySearchFunc(noted, backup.Repeat{Offset: e.offset}, compareRepeats); ok {
		s.last = noted[i].Last
		s.due = noted[i].Due
	}
	e.waiting = true
	t.add(s, pattern)
	if inv.authors == nil {
		inv.authors = make(map[string]bool)
	}
	if !inv.authors[string(h.Author)] { // only an assignment copies the key
		inv.authors[string(h.Author)] = true
	}
}

func (inv *Inventory) continueSchedule(off record.Offset, h *schedule.Headers) {
	t := &inv.timetable
	switch s := t.all[idOf(h.Scheduler)]; {
	case s == nil:
	case h.Ends():
		inv.Remove(s.offset, nil)
	case off > s.last:
		if next, ok := h.NextTime(); ok {
			s.last = off
			s.due = roundUp(next)
			delete(t.failures, s)
			t.requeue(s, s.due)
		}
	}
}

// RewindSchedules advances the next turn of the repeating schedules that a clock ahead of this one has dated. Their
// stored times stay until that turn, because the present clock may be the wrong one.
func (inv *Inventory) RewindSchedules(now time.Time) {
	for s, pattern := range inv.timetable.repeating {
		if next, ok := pattern.Rewind(time.UnixMilli(s.due), now); ok {
			inv.timetable.requeue(s, roundUp(next))
		}
	}
}

// roundUp keeps a message from being early.
func roundUp(t time.Time) int64 { return t.Add(time.Millisecond - 1).UnixMilli() }

func compareRepeats(a, b backup.Repeat) int { return cmp.Compare(a.Offset, b.Offset) }

// timerOf returns nil for a message that is no schedule.
func (inv *Inventory) timerOf(e *entry) *timer {
	if !e.waiting {
		return nil
	}
	return inv.timetable.all[e.subject]
}

func (inv *Inventory) endSchedule(e *entry) {
	if s := inv.timerOf(e); s != nil {
		inv.timetable.remove(s)
		e.waiting = false
	}
}

// resetSchedules makes the headers of all records so far data, when a stream begins to allow schedules or is sealed.
func (inv *Inventory) resetSchedules(logEnd record.Offset) {
	for i := inv.window.head; i < inv.window.size; i++ {
		inv.countDrop(i)
		inv.endSchedule(inv.window.at(i))
	}
	inv.note.Schedules = backup.Schedules{From: logEnd}
}

// scheduleState returns the present value of Note.Schedules.
func (inv *Inventory) scheduleState() backup.Schedules {
	switch rules := &inv.note.Rules; {
	case !rules.Schedules:
		return backup.Schedules{}
	case rules.Restoring: // the records may still come
		return inv.note.Schedules
	}
	state := backup.Schedules{From: inv.note.Schedules.From, Authors: slices.Clone(inv.note.Schedules.Authors)}
	for s := range inv.timetable.repeating {
		if s.last > 0 {
			state.Repeats = append(state.Repeats, backup.Repeat{Offset: s.offset, Last: s.last, Due: s.due})
		}
	}
	slices.SortFunc(state.Repeats, compareRepeats)
	return state
}

// ExportSchedules returns the state for a backup, which names all authors.
func (inv *Inventory) ExportSchedules() backup.Schedules {
	if !inv.note.Rules.Schedules {
		return backup.Schedules{From: inv.note.End}
	}
	state := inv.scheduleState()
	for _, reference := range slices.Sorted(maps.Keys(inv.authors)) {
		state.Authors = append(state.Authors, backup.Author{Below: inv.note.End, Stored: reference, Acting: reference})
	}
	return state
}

// ActingAuthor returns the reference of the user whose rights apply to a schedule with a stored one.
func (inv *Inventory) ActingAuthor(off record.Offset, stored []byte) []byte {
	for _, a := range inv.note.Schedules.Authors {
		if off < a.Below && a.Stored == string(stored) {
			return []byte(a.Acting)
		}
	}
	return stored
}

// RestoreSchedules takes a result of ExportSchedules, if it is not nil and the stream is being restored.
func (inv *Inventory) RestoreSchedules(state *backup.Schedules) {
	if state == nil || !inv.note.Rules.Restoring {
		return
	}
	inv.note.Schedules = *state
	for s := range inv.timetable.repeating { // a copy may never get the messages of these turns, because they are removed
		i, ok := slices.BinarySearchFunc(state.Repeats, backup.Repeat{Offset: s.offset}, compareRepeats)
		if ok && state.Repeats[i].Last > s.last {
			s.last = state.Repeats[i].Last
			s.due = state.Repeats[i].Due
			inv.timetable.requeue(s, s.due)
		}
	}
}

// cutSchedules removes what the source of a copy has noted about records that the copy lacks. After a forced promotion,
// new records get their offsets.
func (inv *Inventory) cutSchedules(logEnd record.Offset) {
	inv.note.Schedules = inv.note.Schedules.Below(logEnd)
	for s := range inv.timetable.repeating {
		s.last = min(s.last, logEnd-1)
	}
}

// Dropped counts the waiting schedules that a stream has removed without a request to do so.
type Dropped struct {
	Count int64 `json:"count"`
	Time  int64 `json:"time"` // of the last one
}

// countDrop is called before the stream removes the message at a place by itself.
func (inv *Inventory) countDrop(i int32) {
	if inv.window.at(i).waiting {
		inv.timetable.dropped++
	}
}

// CountDrops is called before a queue removes the finished messages at some offsets.
func (inv *Inventory) CountDrops(offsets []record.Offset) {
	if len(inv.timetable.all) == 0 {
		return
	}
	for _, off := range offsets {
		if i, ok := inv.window.find(off); ok {
			inv.countDrop(i)
		}
	}
}

func (inv *Inventory) noteDrops(now int64) {
	if t := &inv.timetable; t.dropped > 0 {
		inv.note.Dropped = Dropped{Count: inv.note.Dropped.Count + t.dropped, Time: now}
		t.dropped = 0
	}
}

// Turn is one time of a schedule.
type Turn struct {
	Offset  record.Offset
	Due     int64
	Failure string // of the last attempt to store its message

	timer  *timer
	stored int64 // the timer's due time; it differs from Due after RewindSchedules
}

func (t *timetable) turnOf(s *timer) Turn {
	return Turn{Offset: s.offset, Due: min(s.due, s.attempt), Failure: t.failures[s], timer: s, stored: s.due}
}

// NextTurn returns when TakeTurn has a result, or math.MaxInt64.
func (inv *Inventory) NextTurn() int64 {
	if len(inv.timetable.queue) == 0 || inv.note.Rules.Restoring {
		return math.MaxInt64
	}
	return inv.timetable.queue[0].attempt
}

// TakeTurn returns a schedule that is due. The caller writes its message or calls RetryTurn. These two methods change
// nothing that a Trial or Note reads.
func (inv *Inventory) TakeTurn(now int64) (Turn, bool) {
	if inv.NextTurn() > now {
		return Turn{}, false
	}
	t := &inv.timetable
	s := t.queue[0]
	t.dequeue(s)
	return t.turnOf(s), true
}

// The pause before another attempt grows with the delay, within these bounds.
const (
	retryMin = 1_000
	retryMax = 60_000
)

// RetryTurn notes a failed attempt. It does nothing if the schedule has ended, or if the log has the message after all.
func (inv *Inventory) RetryTurn(turn Turn, failure string, now int64) {
	t := &inv.timetable
	if !t.isOpen(turn) {
		return
	}
	pause := int64(retryMin)
	if turn.Failure != "" {
		pause = min(max((now-turn.Due)/4, retryMin), retryMax)
	}
	t.failures[turn.timer] = failure
	t.requeue(turn.timer, now+pause)
}

// ScheduleOf returns the offset of a subject's schedule.
func (inv *Inventory) ScheduleOf(subject []byte) (record.Offset, bool) {
	if s := inv.timetable.all[idOf(subject)]; s != nil {
		return s.offset, true
	}
	return 0, false
}

// SchedulesBelow returns the offsets of the schedules before end.
func (inv *Inventory) SchedulesBelow(end record.Offset) (all []record.Offset) {
	for i := inv.window.head; i < inv.window.size && inv.window.at(i).offset < end; i++ {
		if e := inv.window.at(i); e.waiting {
			all = append(all, e.offset)
		}
	}
	return all
}

// Turns returns the next turns of at most n schedules from an offset on, in the order of the log.
func (inv *Inventory) Turns(from record.Offset, n int) (all []Turn) {
	n = min(n, len(inv.timetable.all))
	for i, _ := inv.window.find(from); i < inv.window.size && len(all) < n; i++ {
		if s := inv.timerOf(inv.window.at(i)); s != nil {
			all = append(all, inv.timetable.turnOf(s))
		}
	}
	return all
}

// ScheduleCounts counts the schedules of a stream.
type ScheduleCounts struct {
	Waiting int
	Stuck   int // the waiting ones whose last attempt has failed
	Dropped Dropped
}

// ScheduleCounts returns the present counts.
func (inv *Inventory) ScheduleCounts() ScheduleCounts {
	return ScheduleCounts{len(inv.timetable.all), len(inv.timetable.failures), inv.note.Dropped}
}
