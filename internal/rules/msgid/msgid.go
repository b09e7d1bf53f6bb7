// Package msgid remembers the ids of the records that a partition has stored recently, to find records that a client
// sends again. It is pure: its callers pass the time, and nothing is safe for concurrent use.
package msgid

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// ID is the hash of a message id. The zero ID means that there is none.
//
// It has 128 bits, because a record whose id collides with another one is lost. It does not depend on the process, so
// that it can be stored.
type ID [16]byte

// Of returns the ID of a text, and the zero ID for an empty text.
func Of(text []byte) (id ID) {
	if len(text) > 0 {
		sum := sha256.Sum256(text)
		copy(id[:], sum[:])
	}
	return id
}

// Partition returns the partition for a record without a key. Records with equal ids get the same one.
func (id ID) Partition(partitions int32) partition.ID {
	return partition.ID(binary.BigEndian.Uint64(id[:]) % uint64(partitions))
}

// Index maps the ids of recent records to their offsets. It needs about 50 bytes for each id. The zero Index is empty and
// finds nothing until it has a Window.
//
// Go's maps were rejected: they never shrink, and several maps for consecutive times make each search slower.
type Index struct {
	Window time.Duration // how long an id is remembered, or up to 1 % longer; may change at any time
	tables [tables]table
	parts  []part        // parts of the window, oldest first
	floor  record.Offset // ids of records below it are forgotten
}

// part is a sequence of records that are forgotten together, so that ids need no times of their own.
type part struct {
	first, last time.Time     // when the records were stored
	next        record.Offset // the offset after the last record
}

const (
	// tables is the number of tables that share the ids, so that the writer never has to wait until all are moved.
	tables = 64
	// partsPerWindow makes a part shorter than 1 % of the window.
	partsPerWindow = 128
)

// Add remembers the record at off, which was stored at a time. Offsets and times ascend from call to call; an earlier
// time counts as the latest one.
func (x *Index) Add(id ID, off record.Offset, at time.Time) {
	if n := len(x.parts); n > 0 && at.Before(x.parts[n-1].last) {
		at = x.parts[n-1].last
	}
	x.Expire(at)
	if n := len(x.parts); n == 0 || at.Sub(x.parts[n-1].first) >= x.Window/partsPerWindow {
		x.parts = append(x.parts, part{first: at})
	}
	p := &x.parts[len(x.parts)-1]
	p.last, p.next = at, off+1
	x.table(id).add(id, off, x.floor)
}

// Find returns the offset of the newest record with an id, if it was stored within the window before now.
func (x *Index) Find(id ID, now time.Time) (record.Offset, bool) {
	x.Expire(now)
	if s := x.table(id).find(id); s != nil && s.offset >= x.floor {
		return s.offset, true
	}
	return 0, false
}

// Forget forgets an id whose newest record was not stored after all.
func (x *Index) Forget(id ID) {
	if s := x.table(id).find(id); s != nil {
		s.offset = forgotten
	}
}

// Rewind lowers the times after now, which a clock that was ahead has stored. They would also keep all later ids.
func (x *Index) Rewind(now time.Time) {
	for i := range x.parts {
		if p := &x.parts[i]; p.last.After(now) {
			p.first, p.last = now, now
		}
	}
}

// Expire forgets the ids that are older than Window. If these are all, it frees their memory.
func (x *Index) Expire(now time.Time) {
	n := 0
	for n < len(x.parts) && now.Sub(x.parts[n].last) >= x.Window {
		x.floor = x.parts[n].next
		n++
	}
	if n == 0 {
		return
	}
	if x.parts = slices.Delete(x.parts, 0, n); len(x.parts) == 0 {
		x.tables = [tables]table{}
	}
}

// Due returns when Expire will free memory, if no id is added until then. It returns the zero Time if the index is empty.
func (x *Index) Due() time.Time {
	if len(x.parts) == 0 {
		return time.Time{}
	}
	return x.parts[len(x.parts)-1].last.Add(x.Window)
}

// Floor returns an offset below which all ids are forgotten.
func (x *Index) Floor() record.Offset { return x.floor }

func (x *Index) table(id ID) *table { return &x.tables[id[0]%tables] }
