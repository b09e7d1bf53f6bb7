package model

import (
	"fmt"
	"math"
	"slices"
)

// Write is a record with the answer that its writer got. Its Offset counts only if the outcome is Acked.
type Write struct {
	Record
	Outcome   Outcome
	Causes    []string
	Expires   bool // the server may remove it at any time
	Rollup    bool // it removes all earlier records
	Scheduled bool // it is the message of a schedule
	Contained bool // its writer may not remove the records of other subjects
	// Transaction, unless nil, takes the place of Outcome. Offset may then be NoOffset.
	Transaction *Transaction
}

// presence is whether readers must get a record that is stored. It only rises, except by a restore.
type presence int

const (
	required presence = iota
	optional
	removed
)

// entry is all that is known about one record.
type entry struct {
	Write
	index     int            // in Topic.entries
	floor     int64          // the end of the log when it was sent
	overtakes int            // while it has no offset, it may be stored after the entries below this index
	writtenAt int64          // its offset if its transaction is committed, or NoOffset
	awaited   []*Transaction // readers may stop before it while one of them is pending
	presence  presence
	job       job
	shared    jobState // in the share group: open, maybeDone or done
	imported  bool
	restored  bool
	refetched bool // a forced promotion may have lost it, so that the import stores it as a new record
	former    bool // it belongs to a deleted topic of this name
	deletable bool // something else than a limit may have removed it
	attacked  bool // a later record would replace it, whose writer lacks the permission for that
	reported  bool // it is no longer checked, usually because it has caused a violation
}

func (e *entry) hasOffset() bool { return e.Offset != NoOffset }

func (e *entry) mayBeStored() bool {
	return !e.former && e.Outcome != Refused && e.Outcome != Forbidden
}

func (e *entry) isRequired() bool {
	return e.Outcome == Acked && e.presence == required && !e.reported && !e.isDelayed()
}

// removalNote is for violations that the removal of the record could explain.
func (e *entry) removalNote() string {
	if e.presence == required {
		return ""
	}
	return "; the original may have been removed"
}

func (e *entry) addCauses(causes ...string) {
	for _, cause := range causes {
		if !slices.Contains(e.Causes, cause) {
			e.Causes = append(slices.Clip(e.Causes), cause) // backups share the array
		}
	}
}

// Topic is the model of a topic with one partition, and of the earlier topics of its name.
type Topic struct {
	Position  Register[int64]  // of the group that commits offsets
	Retention Register[string] // the setting that clients alter

	limits     Limits
	entries    []*entry // in the order of their requests
	removals   []Removal
	violations []Violation

	retentionFree, retentionAttacked bool // see ExposeRetention
}

// New returns the model of an empty topic.
func New(limits Limits) *Topic {
	t := &Topic{limits: limits}
	t.Position.Set(0, Acked)
	return t
}

// Violations returns the violations since its last call. Each record causes at most one.
func (t *Topic) Violations() []Violation {
	found := t.violations
	t.violations = nil
	return found
}

func (t *Topic) report(e *entry, symptom Symptom, what string) {
	if e.reported {
		return
	}
	e.reported = true
	detail := fmt.Sprintf("record %d at offset %d %s", e.ID, e.Offset, what)
	t.violations = append(t.violations, Violation{symptom, detail, e.Causes})
}

func (t *Topic) find(id int) *entry {
	for _, e := range t.entries {
		if e.ID == id {
			return e
		}
	}
	return nil
}

// Has reports whether a record was sent to the topic.
func (t *Topic) Has(id int) bool { return t.find(id) != nil }

// End returns the offset after the last one that a client has seen.
func (t *Topic) End() int64 {
	var end int64
	for _, e := range t.entries {
		if !e.former {
			end = max(end, e.Offset+1)
		}
	}
	return end
}

// Required returns the offsets that readers must get, as far as clients have seen them.
func (t *Topic) Required() []int64 {
	var offsets []int64
	for _, e := range t.entries {
		if e.isRequired() && e.hasOffset() {
			offsets = append(offsets, e.Offset)
		}
	}
	return offsets
}

// Write adds a record that was sent after the answers to all earlier ones, or in a batch with them.
func (t *Topic) Write(w Write) {
	e := &entry{Write: w, index: len(t.entries), floor: t.End(), overtakes: math.MaxInt, imported: w.Outcome == Queued && !w.Scheduled}
	e.Offset = NoOffset
	if w.Expires {
		e.presence = optional
		e.deletable = true
	}
	t.entries = append(t.entries, e)
	e.writtenAt = w.Offset
	e.awaited = t.pendingTransactions()
	if w.Outcome == Acked {
		t.place(e, w.Offset)
	}
	t.applyRules()
}

// place notes the offset of a record. A record that a reader has seen is as safe as an acknowledged one.
func (t *Topic) place(e *entry, offset int64) {
	e.Offset = offset
	e.Outcome = Acked
	if offset < e.floor {
		t.report(e, Reordered, fmt.Sprintf("was sent when the log ended at %d", e.floor))
	}
	for _, other := range t.entries {
		bothImported := e.imported && other.imported && other.hasOffset() && !other.former && !other.reported
		if bothImported && (other.index < e.index) != (other.Offset < offset) {
			t.report(e, Reordered, fmt.Sprintf("has changed places with record %d%s", other.ID, t.entries[min(e.index, other.index)].removalNote()))
		}
	}
}

// Disturb adds causes to the records that were imported since the last Settle.
func (t *Topic) Disturb(causes ...string) {
	for _, e := range t.entries {
		if e.imported && e.overtakes == math.MaxInt {
			e.addCauses(causes...)
		}
	}
}

// Settle notes that no request is in flight any more, and that bridges have stored all queued records.
func (t *Topic) Settle() {
	for _, e := range t.entries {
		e.overtakes = min(e.overtakes, len(t.entries))
		if e.Outcome == Queued {
			e.Outcome = Acked
		}
	}
	t.applyRules()
	t.Position.settle()
	t.Retention.settle()
}

// Delete notes that the topic was deleted, and that an empty one has its name.
func (t *Topic) Delete(cause string) {
	for _, e := range t.entries {
		e.former = true
		e.presence = removed
		e.addCauses(cause)
	}
	t.removals = nil
	t.Position = Register[int64]{}
	t.Position.Set(0, Acked)
	t.Retention = Register[string]{}
}

// Backup returns a copy for Restore.
func (t *Topic) Backup() *Topic {
	t.applyRules()
	backup := &Topic{Position: t.Position.clone(), Retention: t.Retention.clone(), removals: slices.Clone(t.removals)}
	for _, e := range t.entries {
		backup.entries = append(backup.entries, new(*e))
	}
	return backup
}

// Restore notes that the deleted topic was restored. Imports must store again what the backup lacks.
func (t *Topic) Restore(backup *Topic, cause string) {
	t.Position = backup.Position.clone()
	t.Retention = backup.Retention.clone()
	t.removals = slices.Clone(backup.removals)
	for i, e := range t.entries {
		before := *e
		switch {
		case i < len(backup.entries):
			*e = *backup.entries[i]
			e.restored = true
			e.reported = before.reported
		case e.imported:
			e.importAgain()
		}
		if before.job.hasLetter {
			e.job = job{state: unchecked, hasLetter: true} // the dead letters are not restored
		}
		e.addCauses(cause)
	}
	t.applyRules()
}

// importAgain notes that a bridge must store a lost record once more.
func (e *entry) importAgain() {
	*e = entry{Write: e.Write, index: e.index, overtakes: math.MaxInt, imported: true, reported: e.reported}
	e.Outcome = Queued
	e.Offset = NoOffset
}
