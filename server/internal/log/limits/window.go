package limits

import (
	"hash/maphash"
	"math/bits"
	"sort"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// subjectID is a keyed hash of a subject, with 96 bits. The names themselves would double the memory.
type subjectID [3]uint32

var seeds = [2]maphash.Seed{maphash.MakeSeed(), maphash.MakeSeed()}

func idOf(subject []byte) subjectID {
	h := maphash.Bytes(seeds[0], subject)
	return subjectID{uint32(h), uint32(h >> 32), uint32(maphash.Bytes(seeds[1], subject))}
}

// entry is a message. It has no pointers, so the garbage collector does not visit it.
type entry struct {
	offset  record.Offset
	written int64 // see Note.writtenAt
	subject subjectID
	bytes   uint32
	// The messages of a subject form a ring. count is their number, and is valid in the newest.
	older, newer, count int32

	removed bool
	lasting bool // MaxAge does not apply
	marker  bool // no marker follows it
	waiting bool // it is a schedule in the timetable
}

const pageBits = 10

// window has messages in the order of their offsets. Places of entries are valid until push.
type window struct {
	pages [][]entry
	size  int32 // entries, with removed ones
	live  int32
	head  int32 // all entries before it are removed
	aged  int32 // all entries before it are removed or lasting

	// table has the place of the newest message of each subject, plus 1, with linear probing. nil: there is no index.
	table    []int32
	used     int
	subjects int
}

const tableMin = 16

func (w *window) at(i int32) *entry { return &w.pages[i>>pageBits][i&(1<<pageBits-1)] }

// slot returns the place of a subject in the table. Its entry is removed if the subject has no message.
func (w *window) slot(id subjectID) *int32 {
	for i, mask := int(id[0]), len(w.table)-1; ; i++ {
		if s := &w.table[i&mask]; *s == 0 || w.at(*s-1).subject == id {
			return s
		}
	}
}

// newest returns the newest message of a subject, or nil.
func (w *window) newest(id subjectID) *entry {
	if s := *w.slot(id); s > 0 && !w.at(s-1).removed {
		return w.at(s - 1)
	}
	return nil
}

// push adds a message after all others.
func (w *window) push(e entry) *entry {
	if w.size-w.live > w.live/2+64 || w.used*4 > len(w.table)*3 {
		w.rebuild()
	}
	if page := int(w.size >> pageBits); page == 0 && len(w.pages) == 0 {
		w.pages = append(w.pages, nil) // a small stream needs no whole page
	} else if page == len(w.pages) {
		w.pages = append(w.pages, make([]entry, 0, 1<<pageBits))
	}
	last := &w.pages[w.size>>pageBits]
	*last = append(*last, e)
	w.size = w.size + 1
	w.live = w.live + 1
	w.link(w.size - 1)
	return w.at(w.size - 1)
}

// link makes an entry the newest of its subject.
func (w *window) link(i int32) {
	if w.table == nil {
		return
	}
	e := w.at(i)
	slot := w.slot(e.subject)
	if *slot == 0 {
		w.used++
	}
	if *slot == 0 || w.at(*slot-1).removed {
		e.older = i
		e.newer = i
		e.count = 1
		w.subjects++
	} else {
		before := w.at(*slot - 1)
		e.older = *slot - 1
		e.newer = before.newer
		e.count = before.count + 1
		w.at(before.newer).older, before.newer = i, i
	}
	*slot = i + 1
}

// remove removes a message, and reports whether it was the last of its subject.
func (w *window) remove(i int32) (last bool) {
	e := w.at(i)
	e.removed = true
	w.live--
	if w.table == nil {
		return false
	}
	if e.older == i {
		w.subjects--
		return true
	}
	slot := w.slot(e.subject)
	count := w.at(*slot-1).count - 1
	w.at(e.older).newer, w.at(e.newer).older = e.newer, e.older
	if *slot-1 == i {
		*slot = e.older + 1
	}
	w.at(*slot - 1).count = count
	return false
}

// rebuild drops the removed entries, and gives the table a size for the present subjects.
func (w *window) rebuild() {
	if w.table != nil {
		if size := max(1<<bits.Len(uint(w.subjects*3/2)), tableMin); size == len(w.table) {
			clear(w.table)
		} else {
			w.table = make([]int32, size)
		}
	}
	n := int32(0)
	w.used = 0
	w.subjects = 0
	for i := w.head; i < w.size; i++ {
		if e := w.at(i); !e.removed {
			*w.at(n) = *e
			w.link(n)
			n++
		}
	}
	pages := int(n+1<<pageBits-1) >> pageBits
	clear(w.pages[pages:])
	w.pages = w.pages[:pages]
	if pages > 0 {
		w.pages[pages-1] = w.pages[pages-1][:int(n)-(pages-1)<<pageBits]
	}
	w.size = n
	w.head = 0
	w.aged = 0
}

// oldest returns the place of the oldest message. There must be one.
func (w *window) oldest() int32 {
	for w.at(w.head).removed {
		w.head++
	}
	return w.head
}

// aging returns the oldest message to which MaxAge applies, or nil. Its place is aged.
func (w *window) aging() *entry {
	for ; w.aged < w.size; w.aged++ {
		if e := w.at(w.aged); !e.removed && !e.lasting {
			return e
		}
	}
	return nil
}

// find returns the place of the message at an offset.
func (w *window) find(off record.Offset) (int32, bool) {
	i := int32(sort.Search(int(w.size), func(i int) bool { return w.at(int32(i)).offset >= off }))
	return i, i < w.size && w.at(i).offset == off && !w.at(i).removed
}
