package msgid

import (
	"encoding/binary"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// table is a hash table with linear probing. The slot of a forgotten id is used again, but never becomes empty, because
// searches end at an empty slot.
type table struct {
	slots []slot // their number is a power of two
	used  int    // slots that are not empty
}

type slot struct {
	id     ID // zero: empty
	offset record.Offset
}

const (
	// forgotten is the offset of an id that was removed. It is below every floor.
	forgotten = -1
	// slotsMin is the size of the smallest table.
	slotsMin = 4
)

// home returns the first slot in which an id is searched. The first byte of the id has chosen the table.
func (t *table) home(id ID) int {
	return int(binary.LittleEndian.Uint64(id[8:]) & uint64(len(t.slots)-1))
}

// find returns the slot of the newest record with an id, or nil.
func (t *table) find(id ID) *slot {
	if len(t.slots) == 0 {
		return nil
	}
	for i := t.home(id); t.slots[i].id != (ID{}); i = (i + 1) & (len(t.slots) - 1) {
		if t.slots[i].id == id {
			return &t.slots[i]
		}
	}
	return nil
}

// add adds an id. It may use the slots of ids whose offsets are below floor.
func (t *table) add(id ID, off, floor record.Offset) {
	if (t.used+1)*4 > len(t.slots)*3 {
		t.rebuild(floor)
	}
	i := t.home(id)
	for t.slots[i].id != (ID{}) && t.slots[i].id != id && t.slots[i].offset >= floor {
		i = (i + 1) & (len(t.slots) - 1)
	}
	if t.slots[i].id == (ID{}) {
		t.used++
	}
	t.slots[i] = slot{id, off}
}

// newTable returns a table in which n ids leave at least three eighths of the slots empty.
func newTable(n int) table {
	size := slotsMin
	for size*5 < (n+1)*8 {
		size *= 2
	}
	return table{slots: make([]slot, size)}
}

// rebuild drops the forgotten ids.
func (t *table) rebuild(floor record.Offset) {
	old, live := t.slots, 0
	for i := range old {
		if old[i].id != (ID{}) && old[i].offset >= floor {
			live++
		}
	}
	*t = newTable(live)
	for i := range old {
		if old[i].id != (ID{}) && old[i].offset >= floor {
			t.add(old[i].id, old[i].offset, floor)
		}
	}
}
