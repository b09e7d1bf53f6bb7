package view

import (
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
)

// windowMax is the number of messages that a view without subjects keeps in memory. They are the oldest, which limits
// remove next. So a long stream needs no more memory than a short one.
const windowMax = 1 << 13

// View has the messages of a partition up to the end of its log. It is not safe for concurrent use.
type View struct {
	note  Note
	count int64
	topic []byte // the subject of records without one
	// known has the removals at and after covered. Those below it are in the window.
	known   *removal.Set
	covered record.Offset
	window  window

	deadlines deadlines
	removed   []removal.Range // since Take
	lapsed    []record.Offset // since Lapsed
	rollups   []wildRollup    // since RolledUp
}

// New returns the view of a note. known has its removals, which include all offsets below the start of the log. The
// caller adds the results of Take to it. With bySubject, which the rules may need, the note must have no messages.
func New(topic string, n Note, known *removal.Set, bySubject bool) *View {
	v := &View{note: n, topic: []byte(topic), known: known, covered: min(known.Next(0), n.End), count: known.Live(0, n.End)}
	if bySubject {
		v.window.table = make([]int32, tableMin)
	}
	return v
}

// Rebind replaces the set that New got by an equal one.
func (v *View) Rebind(known *removal.Set) { v.known = known }

// Note returns what New needs. It belongs to all removals so far.
func (v *View) Note() Note {
	n := v.note
	n.Arrivals = slices.Clone(n.Arrivals)
	return n
}

// Rules returns the present rules.
func (v *View) Rules() *Rules { return &v.note.Rules }

// End returns the offset of the next record.
func (v *View) End() record.Offset { return v.note.End }

// BySubject returns the argument of New.
func (v *View) BySubject() bool { return v.window.table != nil }

// Usage counts the messages of a view.
type Usage struct {
	Messages int64 `json:"messages"`
	Bytes    int64 `json:"bytes"`
	Subjects int   `json:"subjects"`  // -1: they are not counted
	LastTime int64 `json:"last_time"` // of the last record, which may be removed
}

// Usage returns the present counts.
func (v *View) Usage() Usage {
	u := Usage{v.count, v.note.Bytes, -1, v.note.LastTime}
	if v.BySubject() {
		u.Subjects = v.window.subjects
	}
	return u
}

// Last returns the newest message of a subject, or -1. It needs BySubject.
func (v *View) Last(subject []byte) record.Offset {
	if e := v.window.newest(idOf(subject)); e != nil {
		return e.offset
	}
	return -1
}

// Take appends the offsets that were removed since the last call.
func (v *View) Take(dst []removal.Range) []removal.Range {
	dst = append(dst, v.removed...)
	if v.removed = v.removed[:0]; cap(v.removed) > windowMax {
		v.removed = nil
	}
	return dst
}

// describe returns the entry of a record, and what its headers ask for.
func (v *View) describe(off record.Offset, r *record.Record) (entry, jetstream.Stored) {
	rules := &v.note.Rules
	m := jetstream.ReadStored(r, v.topic, jetstream.Allowed{Rollups: rules.Rollups && off >= v.note.RollupsFrom, TTLs: rules.TTLs && off >= v.note.TTLsFrom})
	e := entry{offset: off, written: v.note.writtenAt(off, r.Timestamp), bytes: uint32(m.Size(rules.InMemory)), lasting: m.TTL == jetstream.Never, marker: m.Marker}
	if m.TTL > 0 && off < min(v.note.StampedTTLs, v.note.Noted.From) {
		e.written = min(e.written, r.Timestamp)
	}
	if off < v.note.Estimated {
		e.bytes = uint32(v.note.SizeEach)
	}
	if v.BySubject() {
		e.subject = idOf(m.Subject)
	}
	return e, m
}

func (v *View) hasRoom() bool { return v.BySubject() || v.window.live < windowMax }

func (v *View) push(e entry, m *jetstream.Stored) *entry {
	if m.TTL > 0 && v.BySubject() {
		v.addDeadline(&e, m.TTL)
	}
	v.covered = e.offset + 1
	return v.window.push(e)
}

// Skip notes that the log has no records from End to an offset.
func (v *View) Skip(next record.Offset) {
	if end := v.note.End; next > end {
		if v.known.Next(end) < next {
			v.removed = removal.Append(v.removed, removal.Range{From: end, To: next})
		}
		if v.note.End = next; v.covered == end {
			v.covered = next
		}
	}
}

// Add adds the next record of the log, and removes the messages that it replaces. now is in milliseconds.
func (v *View) Add(off record.Offset, r *record.Record, now int64) {
	v.Skip(off)
	e, m := v.describe(off, r)
	v.expireByTTL(min(e.written, now)) // a rebuild must not count messages that had expired when the record came
	if m.Rollup == jetstream.RollupAll && v.BySubject() {
		for v.window.live > 0 {
			v.remove(v.window.oldest())
		}
	}
	v.count, v.note.Bytes, v.note.LastTime = v.count+1, v.note.Bytes+int64(e.bytes), r.Timestamp
	if v.note.End = off + 1; v.covered == off && v.hasRoom() {
		newest, most := v.push(e, &m), v.note.Rules.PerSubject
		if m.Rollup == jetstream.RollupSubject {
			if most = 1; address.HasWildcard(m.Subject) {
				v.rollups = append(v.rollups, wildRollup{string(m.Subject), off})
			}
		}
		v.limitSubject(newest, most)
	}
	v.Limit()
}

func (v *View) limitSubject(newest *entry, most int64) {
	for most > 0 && int64(newest.count) > most {
		v.remove(newest.newer)
	}
}

// Limit removes the oldest messages while there are too many, as far as the view has them. See Wants.
func (v *View) Limit() {
	for r := &v.note.Rules; !r.DiscardNew && v.window.live > 0 && (r.MaxMsgs > 0 && v.count > r.MaxMsgs || r.MaxBytes > 0 && v.note.Bytes > r.MaxBytes); {
		v.remove(v.window.oldest())
	}
}

func (v *View) remove(i int32) (lastOfSubject bool) {
	e := v.window.at(i)
	v.forget(e.offset, e.bytes)
	return v.window.remove(i)
}

func (v *View) forget(off record.Offset, bytes uint32) {
	v.count, v.note.Bytes = v.count-1, v.note.Bytes-int64(bytes)
	v.removed = removal.Append(v.removed, removal.Range{From: off, To: off + 1})
}

// SetRules applies other rules to the present messages.
func (v *View) SetRules(r Rules) {
	if r.Rollups && !v.note.Rules.Rollups {
		v.note.RollupsFrom = v.note.End
	}
	if r.TTLs && !v.note.Rules.TTLs {
		v.note.TTLsFrom = v.note.End
	}
	if v.note.Rules = r; !r.TTLs {
		v.deadlines = nil
	}
	for i := v.window.head; r.PerSubject > 0 && i < v.window.size; i++ {
		if e := v.window.at(i); !e.removed && e.newer <= i { // it is the newest of its subject
			v.limitSubject(e, r.PerSubject)
		}
	}
	v.Limit()
}

// Wants reports whether the view needs old records, and from which offset on. The caller passes them to Fill.
func (v *View) Wants() (from record.Offset, ok bool) {
	return v.covered, v.covered < v.note.End && v.window.live == 0
}

// Fill takes the next record that is not removed, and reports whether there is room for another. With a nil record,
// off is End.
func (v *View) Fill(off record.Offset, r *record.Record) (more bool) {
	if v.covered < off && v.known.Next(v.covered) < off { // the log has lost them, and their sizes are unknown
		v.count -= v.known.Live(v.covered, off)
		v.note.Bytes -= v.known.Live(v.covered, min(off, v.note.Estimated)) * v.note.SizeEach
		v.removed = removal.Append(v.removed, removal.Range{From: v.covered, To: off})
	}
	if v.covered = off; r != nil {
		e, m := v.describe(off, r)
		v.push(e, &m)
		return v.hasRoom()
	}
	v.note.Bytes = 0
	for i := v.window.head; i < v.window.size; i++ {
		if e := v.window.at(i); !e.removed {
			v.note.Bytes += int64(e.bytes)
		}
	}
	return false
}

// Remove removes the message at an offset, if there is one. It returns false if it needs the record for that.
func (v *View) Remove(off record.Offset, r *record.Record) (done bool) {
	switch {
	case off < v.covered:
		if i, ok := v.window.find(off); ok {
			v.remove(i)
		}
	case off >= v.note.End || v.known.Has(off):
	case r == nil:
		return false
	default:
		e, _ := v.describe(off, r)
		v.forget(off, e.bytes)
	}
	return true
}

// Trim notes that the log begins at an offset. It returns false if the sizes of the deleted messages are unknown. The view
// cannot be used any more then.
func (v *View) Trim(start record.Offset) bool {
	if v.covered < start && v.known.Next(v.covered) < min(start, v.note.End) {
		return false
	}
	for v.window.live > 0 && v.window.at(v.window.oldest()).offset < start {
		v.remove(v.window.oldest())
	}
	v.Skip(start)
	v.covered = max(v.covered, start)
	return true
}
