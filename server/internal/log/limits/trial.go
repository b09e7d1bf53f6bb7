package limits

import (
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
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
	count, bytes int64
	cleared      bool // a record has rolled up all messages of the inventory
	subjects     map[subjectID]trialSubject
}

// trialChange has the state of a subject before a record.
type trialChange struct {
	id     subjectID
	before trialSubject
}

// trialSubject is a subject after the records so far.
type trialSubject struct {
	last      record.Offset
	count     int64
	lastBytes uint32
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
			return trialSubject{e.offset, int64(e.count), e.bytes, e.newer, e.count}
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
	s.last = off
	s.count = s.count + 1
	s.lastBytes = e.bytes
	t.subjects[e.subject] = s
}
