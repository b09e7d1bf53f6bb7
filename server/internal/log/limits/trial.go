package limits

import (
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/schedule"
)

// Trial checks the records of a write group before they are written. It sees the inventory and the earlier records of
// the write group, and leaves the inventory as it is, because the write can fail.
type Trial struct {
	inventory *Inventory
	trialState
	saved   trialState    // by Save; without subjects if it was not called
	changes []trialChange // to saved.subjects since then
	rolled  bool          // subjects is another map than saved.subjects
}

// trialState is the stream after the records so far.
type trialState struct {
	count, bytes         int64
	schedules, repeating int  // at most so many
	cleared              bool // a record has rolled up all messages of the inventory
	subjects             map[subjectID]trialSubject
}

// trialChange has the state of a subject before a record.
type trialChange struct {
	id     subjectID
	before trialSubject
}

// trialSubject is a subject after the records so far.
type trialSubject struct {
	last             record.Offset
	count            int64
	lastBytes        uint32
	waiting, repeats bool // the last message is a schedule, and a repeating one
	// The oldest messages are in the window: inWindow of them, from the place oldest on.
	oldest, inWindow int32
}

// Begin starts a write group. The inventory must not change until the write group's last call.
func (t *Trial) Begin(inv *Inventory) {
	if t.subjects == nil || len(t.subjects) > 1<<10 {
		t.subjects = make(map[subjectID]trialSubject)
	}
	clear(t.subjects)
	t.inventory = inv
	t.count = inv.count
	t.bytes = inv.note.Bytes
	t.cleared = false
	t.schedules = len(inv.timetable.all)
	t.repeating = len(inv.timetable.repeating)
	t.saved = trialState{}
}

// Save sets the state to which Undo returns.
func (t *Trial) Save() {
	t.saved = t.trialState
	t.changes = t.changes[:0]
	t.rolled = false
}

// Undo takes back the records that were added since Save.
func (t *Trial) Undo() {
	t.trialState = t.saved
	for _, c := range slices.Backward(t.changes) {
		t.subjects[c.id] = c.before
	}
	t.saved = trialState{}
}

// changesSaved reports whether a change of subjects affects the saved state.
func (t *Trial) changesSaved() bool { return t.saved.subjects != nil && !t.rolled }

func (t *Trial) subject(id subjectID) trialSubject {
	if s, ok := t.subjects[id]; ok {
		return s
	}
	if t.inventory.BySubject() && !t.cleared {
		if e := t.inventory.window.newest(id); e != nil {
			repeats := e.waiting && t.inventory.timerOf(e).repeats
			return trialSubject{e.offset, int64(e.count), e.bytes, e.waiting, repeats, e.newer, e.count}
		}
	}
	return trialSubject{last: -1}
}

// Last returns the newest message of a subject, or -1. It needs Inventory.BySubject.
func (t *Trial) Last(subject []byte) record.Offset { return t.subject(idOf(subject)).last }

// replaced returns the size of the message that a new one of the subject would remove, or 0.
func (t *Trial) replaced(s *trialSubject) int64 {
	switch most := t.inventory.note.Rules.PerSubject; {
	case most == 0 || s.count < most:
		return 0
	case s.inWindow > 0:
		return int64(t.inventory.window.at(s.oldest).bytes)
	}
	return int64(s.lastBytes)
}

// Check returns why the rules refuse a record, or nil.
func (t *Trial) Check(r *record.Record) *errcode.Error {
	rules := &t.inventory.note.Rules
	if !rules.Refuses() {
		return nil
	}
	e, m := t.inventory.describe(t.inventory.note.End, r)
	s := t.subject(e.subject)
	size := int64(e.bytes)
	switch freed := t.replaced(&s); {
	case rules.Sealed:
		return jetstream.Sealed()
	case rules.Schedules: // such a stream discards old messages
		return t.checkSchedule(r, &s)
	case rules.DiscardNewPer && freed > 0 && m.Rollup == "":
		return jetstream.Full("messages per subject")
	case rules.MaxMsgs > 0 && t.count >= rules.MaxMsgs && freed == 0:
		return jetstream.Full("messages")
	case rules.MaxBytes > 0 && t.bytes+size > rules.MaxBytes && freed < size:
		return jetstream.Full("bytes")
	}
	return nil
}

// Add notes that a record will be written at an offset.
func (t *Trial) Add(off record.Offset, r *record.Record) {
	e, m := t.inventory.describe(off, r)
	if m.Rollup == jetstream.RollupAll {
		if t.changesSaved() {
			t.subjects = make(map[subjectID]trialSubject)
			t.rolled = true
		}
		clear(t.subjects)
		t.count = 0
		t.bytes = 0
		t.cleared = true
	}
	t.count = t.count + 1
	t.bytes = t.bytes + int64(e.bytes)
	if !t.inventory.BySubject() {
		return
	}
	s := t.subject(e.subject)
	if t.changesSaved() {
		t.changes = append(t.changes, trialChange{e.subject, s})
	}
	if freed := t.replaced(&s); freed > 0 {
		t.count = t.count - 1
		t.bytes = t.bytes - freed
		s.count = s.count - 1
		if s.inWindow > 0 {
			s.oldest = t.inventory.window.at(s.oldest).newer
			s.inWindow = s.inWindow - 1
		}
	}
	if t.inventory.note.Rules.Schedules {
		t.addSchedule(r, &s)
	}
	s.last = off
	s.count = s.count + 1
	s.lastBytes = e.bytes
	t.subjects[e.subject] = s
}

// The limits for the schedules of a stream. Each needs memory at the leader, and each repeating one room in the note.
const (
	schedulesMax = 1_000_000
	repeatingMax = 10_000
)

// checkSchedule is Check for a stream with schedules. own is the record's subject.
func (t *Trial) checkSchedule(r *record.Record, own *trialSubject) *errcode.Error {
	const hint = "cancel some, or use another stream"
	switch h := schedule.Read(r); {
	case h.IsSchedule() && !own.waiting && t.schedules >= schedulesMax:
		return errcode.New(errcode.StreamFull, fmt.Sprintf("the stream has %d schedules", schedulesMax), hint)
	case h.Repeats() && !own.repeats && t.repeating >= repeatingMax:
		return errcode.New(errcode.StreamFull, fmt.Sprintf("the stream has %d repeating schedules", repeatingMax), hint)
	case h.Ends():
		if ended := t.subject(idOf(h.Scheduler)); ended.last >= 0 && !ended.waiting {
			return schedule.NoSchedule(h.Scheduler)
		}
	}
	return nil
}

// addSchedule notes the schedules that a record begins and ends. own is its subject.
func (t *Trial) addSchedule(r *record.Record, own *trialSubject) {
	h := schedule.Read(r)
	if h.IsSchedule() && !own.waiting {
		t.schedules++
	}
	if h.Repeats() && !own.repeats {
		t.repeating++
	}
	own.waiting = h.IsSchedule()
	own.repeats = h.Repeats()
	if !h.Ends() {
		return
	}
	id := idOf(h.Scheduler)
	if ended := t.subject(id); ended.waiting {
		if t.changesSaved() {
			t.changes = append(t.changes, trialChange{id, ended})
		}
		t.subjects[id] = trialSubject{last: -1}
	}
}

// IsOpen reports whether the message of a turn is still to be written. It is not if the schedule was cancelled or
// replaced, if the log has that message, or if the turn is from another inventory.
func (t *Trial) IsOpen(turn Turn) bool {
	return t.inventory.timetable.isOpen(turn) && t.subject(turn.timer.subject).last == turn.Offset
}
