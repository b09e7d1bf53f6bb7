package subjectindex

import (
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
	"github.com/trunkline-mq/trunkline/server/internal/log/subjectlist"
)

// tail holds the subjects of the records in one range of offsets, while they are being read from the log. The holder of
// Index.updateMu adds records.
type tail struct {
	span             // the whole range
	id        uint64 // unique in its Index
	cuts      uint64 // how often the index had lost records when the tail was made
	log       cursor.Cursor
	payload   int64 // bytes of the records that no file covers
	unchanged bool  // a file covers all records

	next atomic.Int64 // end of the records that were read; changes with mu held

	mu       sync.Mutex // held to change the fields below, and by other goroutines to read them
	numbers  map[string]int32
	subjects []tailSubject // by number
	last     int32         // subject of the newest record
	records  []tailRecord  // by offset - base
	sorted   []int32       // the first subjects in the order of their names, for pages and prefixes
	scans    int           // searches for prefixes that have visited the subjects after sorted
}

type tailSubject struct {
	name   string
	newest int32 // its newest record
}

type tailRecord struct {
	subject int32 // number; -1: there is no record at this offset
	older   int32 // the previous record of the subject; -1: there is none
}

// full reports whether all records of the range were read.
func (t *tail) full() bool { return t.read() >= t.end }

// read returns the end of the records that were read.
func (t *tail) read() record.Offset { return record.Offset(t.next.Load()) }

// add adds a record. off is not below next.
func (t *tail) add(subject []byte, off record.Offset) {
	t.mu.Lock()
	defer t.mu.Unlock()
	n := t.last
	if int(n) >= len(t.subjects) || t.subjects[n].name != string(subject) {
		n = t.numberLocked(subject)
		t.last = n
	}
	i := t.growLocked(off)
	t.records = append(t.records, tailRecord{subject: n, older: t.subjects[n].newest})
	t.subjects[n].newest = i
	t.next.Store(int64(off + 1))
	t.unchanged = false
}

// numberLocked returns the number of a subject, which may be new.
func (t *tail) numberLocked(subject []byte) int32 {
	n, known := t.numbers[string(subject)]
	if !known {
		name := string(subject)
		n = int32(len(t.subjects))
		t.numbers[name] = n
		t.subjects = append(t.subjects, tailSubject{name: name, newest: -1})
	}
	return n
}

// skip notes that there are no more records below off.
func (t *tail) skip(off record.Offset) {
	if off = min(off, t.end); off > t.read() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.next.Store(int64(off))
		t.unchanged = false
	}
}

// growLocked fills records up to off and returns the place of off.
func (t *tail) growLocked(off record.Offset) int32 {
	i := int32(off - t.base)
	for int32(len(t.records)) < i {
		t.records = append(t.records, tailRecord{subject: -1})
	}
	return i
}

// appendRecords appends the records of a subject, from the place from on, in ascending order.
func (t *tail) appendRecords(dst []uint32, subject, from int32) []uint32 {
	n := len(dst)
	for i := t.subjects[subject].newest; i >= from; i = t.records[i].older {
		dst = append(dst, uint32(i))
	}
	slices.Reverse(dst[n:])
	return dst
}

// find calls visit for each subject that f selects, with its records from an offset on.
func (t *tail) find(f subjectlist.Filter, from record.Offset, visit subjectlist.Visitor) {
	t.mu.Lock()
	defer t.mu.Unlock()
	first := int32(min(max(from-t.base, 0), record.Offset(len(t.records))))
	var numbers []int32
	if f == nil && len(t.records[first:]) < len(t.subjects) {
		numbers = t.subjectsFromLocked(first)
	} else {
		numbers = t.selectLocked(f)
	}
	var name []byte
	var records []uint32
	for _, n := range numbers {
		records = t.appendRecords(records[:0], n, first)
		if len(records) > 0 {
			name = append(name[:0], t.subjects[n].name...)
			visit(name, records)
		}
	}
}

// newest returns the newest undamaged record that f selects, or -1.
func (t *tail) newest(f subjectlist.Filter) record.Offset {
	t.mu.Lock()
	defer t.mu.Unlock()
	off := record.Offset(-1)
	for _, n := range t.selectLocked(f) {
		if s := &t.subjects[n]; s.name != subjectlist.Damaged {
			off = max(off, t.base+record.Offset(s.newest))
		}
	}
	return off
}

// subjectsFromLocked returns the numbers of the subjects that have a record from a place on.
func (t *tail) subjectsFromLocked(first int32) (numbers []int32) {
	for _, r := range t.records[first:] {
		if r.subject >= 0 && r.older < first {
			numbers = append(numbers, r.subject)
		}
	}
	return numbers
}

// selectLocked returns the numbers of the subjects that f selects.
func (t *tail) selectLocked(f subjectlist.Filter) []int32 {
	from, most := f.Page()
	if most == 0 {
		return t.appendSelectedLocked(nil, f, 0)
	}
	t.sortLocked()
	page := t.sorted[t.placeOf(t.sorted, from):]
	n := 0
	for n < min(len(page), most) && subjectlist.Matches(f, t.subjects[page[n]].name) {
		n++
	}
	return page[:n]
}

// placeOf returns how many of some sorted subjects precede a name.
func (t *tail) placeOf(sorted []int32, name string) int {
	i, _ := slices.BinarySearchFunc(sorted, name, func(n int32, name string) int { return strings.Compare(t.subjects[n].name, name) })
	return i
}

// sortLocked merges the new subjects into sorted.
func (t *tail) sortLocked() {
	var added []int32
	for n := len(t.sorted); n < len(t.subjects); n++ {
		added = append(added, int32(n))
	}
	slices.SortFunc(added, func(a, b int32) int { return strings.Compare(t.subjects[a].name, t.subjects[b].name) })
	unmoved := len(t.sorted)
	t.sorted = append(t.sorted, added...)
	for i, n := range slices.Backward(added) {
		at := t.placeOf(t.sorted[:unmoved], t.subjects[n].name)
		copy(t.sorted[at+i+1:], t.sorted[at:unmoved])
		t.sorted[at+i] = n
		unmoved = at
	}
}

// appendSelectedLocked appends the numbers of the subjects that f selects, from the number from on, in ascending order.
func (t *tail) appendSelectedLocked(dst []int32, f subjectlist.Filter, from int) []int32 {
	if from == len(t.subjects) {
		return dst
	}
	if f.IsWild() {
		if from == 0 && f.HasPrefixes() {
			dst = t.appendSortedLocked(dst, f)
			from = len(t.sorted)
		}
		for n := from; n < len(t.subjects); n++ {
			if subjectlist.Matches(f, t.subjects[n].name) {
				dst = append(dst, int32(n))
			}
		}
		return dst
	}
	old := len(dst)
	for i := range len(f) + 1 {
		name := subjectlist.Damaged
		if i < len(f) {
			name = f.Name(i)
		}
		if n, ok := t.numbers[name]; ok && int(n) >= from {
			dst = append(dst, n)
		}
	}
	slices.Sort(dst[old:])
	return dst[:old+len(slices.Compact(dst[old:]))]
}

// sortScans is the number of scans that take about as long as sorting the subjects. So a rare search does not sort.
const sortScans = 16

// appendSortedLocked works like appendSelectedLocked for the subjects in sorted, which it may extend first. It visits only the
// subjects with the prefixes of f.
func (t *tail) appendSortedLocked(dst []int32, f subjectlist.Filter) []int32 {
	t.scans++
	if t.scans >= sortScans {
		t.scans = 0
		t.sortLocked()
	}
	old := len(dst)
	if len(t.sorted) > 0 && t.subjects[t.sorted[0]].name == subjectlist.Damaged {
		dst = append(dst, t.sorted[0])
	}
	for prefix := range f.Prefixes {
		for _, n := range t.sorted[t.placeOf(t.sorted, prefix):] {
			name := t.subjects[n].name
			if !strings.HasPrefix(name, prefix) {
				break
			}
			if subjectlist.Matches(f, name) {
				dst = append(dst, n)
			}
		}
	}
	slices.Sort(dst[old:])
	return dst
}

// selection holds the records of a tail that a filter selects.
type selection struct {
	subjects int      // number of subjects that were compared with the filter
	numbers  []int32  // the selected ones
	seen     int      // number of tail.records that were considered
	records  []uint32 // the selected ones, as distance from base
	next     record.Offset
}

// extend adds what was read from the log since the last call.
func (t *tail) extend(m *selection, f subjectlist.Filter) {
	t.mu.Lock()
	defer t.mu.Unlock()
	m.numbers = t.appendSelectedLocked(m.numbers, f, m.subjects)
	m.subjects = len(t.subjects)
	old := len(m.records)
	if len(t.records)-m.seen < len(m.numbers) {
		for i := m.seen; i < len(t.records); i++ {
			if _, ok := slices.BinarySearch(m.numbers, t.records[i].subject); ok {
				m.records = append(m.records, uint32(i))
			}
		}
	} else {
		for _, n := range m.numbers {
			m.records = t.appendRecords(m.records, n, int32(m.seen))
		}
		slices.Sort(m.records[old:])
	}
	m.seen, m.next = len(t.records), t.read()
}
