package limits

import (
	"slices"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
)

// windowMax is the number of messages that an inventory without subjects keeps in memory. They are the oldest, which
// limits remove next. So a long stream needs no more memory than a short one.
const windowMax = 1 << 13

// Inventory has the messages of a partition up to the end of its log. It is not safe for concurrent use.
type Inventory struct {
	note  Note
	count int64
	topic []byte // the subject of records without one
	// known has the removals at and after covered. Those below it are in the window.
	known   *removal.Set
	covered record.Offset
	window  window

	found    Arrival // see SetFound
	clockLag int64   // see SetClockLag

	timetable timetable
	authors   map[string]bool // of the schedules so far
	deadlines deadlines
	removed   []removal.Range             // since Take
	lapsed    map[subjectID]record.Offset // since Lapsed
	rollups   []wildRollup                // since RolledUp
}

// New returns the inventory of a note. known has its removals, which include all offsets below the start of the log. The
// caller adds the results of Take to it. With bySubject, which the rules may need, the note must have no messages.
func New(topic string, n Note, known *removal.Set, bySubject bool) *Inventory {
	inv := &Inventory{note: n, topic: []byte(topic), known: known, covered: min(known.Next(0), n.End), count: known.Live(0, n.End)}
	inv.lapsed = make(map[subjectID]record.Offset)
	if bySubject {
		inv.window.table = make([]int32, tableMin)
	}
	return inv
}

// Rebind replaces the set that New got by an equal one.
func (inv *Inventory) Rebind(known *removal.Set) { inv.known = known }

// Note returns what New needs. It belongs to all removals so far.
func (inv *Inventory) Note() Note {
	n := inv.note
	n.Arrivals = slices.Clone(n.Arrivals)
	n.Schedules = inv.scheduleState()
	return n
}

// Erasures returns the list of erased messages, which the caller may replace.
func (inv *Inventory) Erasures() *backup.Erasures { return &inv.note.Erasures }

// Rules returns the present rules.
func (inv *Inventory) Rules() *Rules { return &inv.note.Rules }

// End returns the offset of the next record.
func (inv *Inventory) End() record.Offset { return inv.note.End }

// BySubject returns the argument of New.
func (inv *Inventory) BySubject() bool { return inv.window.table != nil }

// Usage counts the messages of an inventory.
type Usage struct {
	Messages int64 `json:"messages"`
	Bytes    int64 `json:"bytes"`
	Subjects int   `json:"subjects"`  // -1: they are not counted
	LastTime int64 `json:"last_time"` // of the last record, which may be removed
}

// Usage returns the present counts.
func (inv *Inventory) Usage() Usage {
	u := Usage{inv.count, inv.note.Bytes, -1, inv.note.LastTime}
	if inv.BySubject() {
		u.Subjects = inv.window.subjects
	}
	return u
}

// Last returns the newest message of a subject, or -1. It needs BySubject.
func (inv *Inventory) Last(subject []byte) record.Offset {
	if e := inv.window.newest(idOf(subject)); e != nil {
		return e.offset
	}
	return -1
}

// Take appends the offsets that were removed since the last call.
func (inv *Inventory) Take(dst []removal.Range) []removal.Range {
	dst = append(dst, inv.removed...)
	inv.removed = inv.removed[:0]
	if cap(inv.removed) > windowMax {
		inv.removed = nil
	}
	return dst
}

// describe returns the entry of a record, and what its headers ask for.
func (inv *Inventory) describe(off record.Offset, r *record.Record) (entry, jetstream.Stored) {
	rules := &inv.note.Rules
	m := jetstream.ReadStored(r, inv.topic,
		jetstream.Allowed{Rollups: rules.Rollups && off >= inv.note.RollupsFrom, TTLs: rules.TTLs && off >= inv.note.TTLsFrom})
	e := entry{
		offset: off, written: inv.note.writtenAt(off, r.Timestamp),
		bytes: uint32(m.Size(rules.InMemory)), lasting: m.TTL == jetstream.Never, marker: m.Marker,
	}
	if m.TTL > 0 && off < min(inv.note.StampedTTLs, inv.note.Noted.From) {
		e.written = min(e.written, r.Timestamp)
	}
	if off < inv.note.Estimated {
		e.bytes = uint32(inv.note.SizeEach)
	}
	if inv.BySubject() {
		e.subject = idOf(m.Subject)
	}
	return e, m
}

func (inv *Inventory) hasRoom() bool { return inv.BySubject() || inv.window.live < windowMax }

func (inv *Inventory) push(e entry) *entry {
	inv.covered = e.offset + 1
	return inv.window.push(e)
}

// Skip notes that the log has no records from End to an offset.
func (inv *Inventory) Skip(next record.Offset) {
	if end := inv.note.End; next > end {
		if inv.known.Next(end) < next {
			inv.removed = removal.Append(inv.removed, removal.Range{From: end, To: next})
		}
		inv.note.End = next
		if inv.covered == end {
			inv.covered = next
		}
	}
}

// Add adds the next record of the log, and removes the messages that it replaces. now is in milliseconds.
func (inv *Inventory) Add(off record.Offset, r *record.Record, now int64) {
	inv.Skip(off)
	e, m := inv.describe(off, r)
	inv.expireByTTL(min(e.written, now)) // a rebuild must not count messages that had expired when the record came
	delete(inv.lapsed, e.subject)        // the record is the marker of its subject, or makes one needless
	if m.Rollup == jetstream.RollupAll && inv.BySubject() {
		for inv.window.live > 0 {
			inv.remove(inv.window.oldest())
		}
	}
	if inv.hasSchedulesAt(off) {
		inv.applySchedules(&e, r)
	}
	inv.count = inv.count + 1
	inv.note.Bytes = inv.note.Bytes + int64(e.bytes)
	inv.note.LastTime = r.Timestamp
	inv.note.End = off + 1
	if inv.covered == off && inv.hasRoom() {
		if m.TTL > 0 && inv.BySubject() {
			inv.addDeadline(e, m.TTL, now)
		}
		newest := inv.push(e)
		most := inv.note.Rules.PerSubject
		if m.Rollup == jetstream.RollupSubject || e.waiting {
			most = 1
			if address.HasWildcard(m.Subject) {
				inv.rollups = append(inv.rollups, wildRollup{string(m.Subject), off})
			}
		}
		inv.limitSubject(newest, most)
	}
	inv.Limit()
}

func (inv *Inventory) limitSubject(newest *entry, most int64) {
	for most > 0 && int64(newest.count) > most {
		inv.remove(newest.newer)
	}
}

// Limit removes the oldest messages while there are too many, as far as the inventory has them. See Wants.
func (inv *Inventory) Limit() {
	for r := &inv.note.Rules; !r.DiscardNew && inv.window.live > 0 &&
		(r.MaxMsgs > 0 && inv.count > r.MaxMsgs || r.MaxBytes > 0 && inv.note.Bytes > r.MaxBytes); {
		inv.countDrop(inv.window.oldest())
		inv.remove(inv.window.oldest())
	}
}

func (inv *Inventory) remove(i int32) (lastOfSubject bool) {
	e := inv.window.at(i)
	inv.endSchedule(e)
	inv.forget(e.offset, e.bytes)
	return inv.window.remove(i)
}

func (inv *Inventory) forget(off record.Offset, bytes uint32) {
	inv.count = inv.count - 1
	inv.note.Bytes = inv.note.Bytes - int64(bytes)
	inv.removed = removal.Append(inv.removed, removal.Range{From: off, To: off + 1})
}

// SetRules applies other rules to the present messages. Headers that they newly allow count from logEnd on.
func (inv *Inventory) SetRules(r Rules, logEnd record.Offset) {
	if r.Rollups && !inv.note.Rules.Rollups {
		inv.note.RollupsFrom = logEnd
	}
	if r.TTLs && !inv.note.Rules.TTLs {
		inv.note.TTLsFrom = logEnd
	}
	if r.Schedules != inv.note.Rules.Schedules {
		inv.resetSchedules(logEnd)
	}
	if r.Restoring && !inv.note.Rules.Restoring { // a fence stops the schedules
		inv.note.Schedules = inv.scheduleState()
		clear(inv.timetable.failures)
	}
	if !r.Restoring && inv.note.Rules.Restoring {
		inv.cutSchedules(logEnd)
	}
	inv.note.Rules = r
	if !r.TTLs {
		inv.deadlines = nil
	}
	for i := inv.window.head; r.PerSubject > 0 && i < inv.window.size; i++ {
		if e := inv.window.at(i); !e.removed && e.newer <= i { // it is the newest of its subject
			inv.limitSubject(e, r.PerSubject)
		}
	}
	inv.Limit()
}

// Wants reports whether the inventory needs old records, and from which offset on. The caller passes them to Fill.
func (inv *Inventory) Wants() (from record.Offset, ok bool) {
	return inv.covered, inv.covered < inv.note.End && inv.window.live == 0
}

// Fill takes the next record that is not removed, and reports whether there is room for another. With a nil record,
// off is End.
func (inv *Inventory) Fill(off record.Offset, r *record.Record) (more bool) {
	if inv.covered < off && inv.known.Next(inv.covered) < off { // the log has lost them, and their sizes are unknown
		inv.count -= inv.known.Live(inv.covered, off)
		inv.note.Bytes -= inv.known.Live(inv.covered, min(off, inv.note.Estimated)) * inv.note.SizeEach
		inv.removed = removal.Append(inv.removed, removal.Range{From: inv.covered, To: off})
	}
	inv.covered = off
	if r != nil {
		e, _ := inv.describe(off, r)
		inv.push(e)
		return inv.hasRoom()
	}
	inv.note.Bytes = 0
	for i := inv.window.head; i < inv.window.size; i++ {
		if e := inv.window.at(i); !e.removed {
			inv.note.Bytes += int64(e.bytes)
		}
	}
	return false
}

// Remove removes the message at an offset, if there is one. It returns false if it needs the record for that.
func (inv *Inventory) Remove(off record.Offset, r *record.Record) (done bool) {
	switch {
	case off < inv.covered:
		if i, ok := inv.window.find(off); ok {
			inv.remove(i)
		}
	case off >= inv.note.End || inv.known.Has(off):
	case r == nil:
		return false
	default:
		e, _ := inv.describe(off, r)
		inv.forget(off, e.bytes)
	}
	return true
}

// Trim notes that the log begins at an offset. It returns false if the sizes of the deleted messages are unknown. The
// inventory cannot be used any more then.
func (inv *Inventory) Trim(start record.Offset) bool {
	if inv.covered < start && inv.known.Next(inv.covered) < min(start, inv.note.End) {
		return false
	}
	for inv.window.live > 0 && inv.window.at(inv.window.oldest()).offset < start {
		if inv.note.Rules.TrimsDrop {
			inv.countDrop(inv.window.oldest())
		}
		inv.remove(inv.window.oldest())
	}
	inv.Skip(start)
	inv.covered = max(inv.covered, start)
	return true
}
