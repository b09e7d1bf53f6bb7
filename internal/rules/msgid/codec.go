package msgid

import (
	"encoding/binary"
	"errors"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// An encoded index consists of a header, its parts and its ids. Integers have 8 bytes and are big-endian. Times are Unix
// nanoseconds. The container provides version and checksum.
//
//	header: window · floor · number of parts
//	part:   first time · last time · next offset
//	id:     hash (16 bytes) · offset
const entryBytes = 24 // of each of the three

var errEncoding = errors.New("the ids have an impossible length")

// Encode appends the index to dst.
func (x *Index) Encode(dst []byte) []byte {
	be := binary.BigEndian
	put := func(a, b, c int64) {
		dst = be.AppendUint64(be.AppendUint64(be.AppendUint64(dst, uint64(a)), uint64(b)), uint64(c))
	}
	put(int64(x.Window), int64(x.floor), int64(len(x.parts)))
	for _, p := range x.parts {
		put(p.first.UnixNano(), p.last.UnixNano(), int64(p.next))
	}
	for i := range x.tables {
		for _, s := range x.tables[i].slots {
			if s.id != (ID{}) && s.offset >= x.floor {
				dst = be.AppendUint64(append(dst, s.id[:]...), uint64(s.offset))
			}
		}
	}
	return dst
}

// Decode replaces the index by an encoded one.
func (x *Index) Decode(src []byte) error {
	field := func(i int) int64 { return int64(binary.BigEndian.Uint64(src[8*i:])) }
	if len(src) == 0 || len(src)%entryBytes != 0 || uint64(field(2)) >= uint64(len(src)/entryBytes) {
		return errEncoding
	}
	*x = Index{Window: time.Duration(field(0)), floor: record.Offset(field(1)), parts: make([]part, field(2))}
	src = src[entryBytes:]
	for i := range x.parts {
		x.parts[i] = part{first: time.Unix(0, field(0)), last: time.Unix(0, field(1)), next: record.Offset(field(2))}
		src = src[entryBytes:]
	}
	// The ids are in the order of their slots. In a table that is still growing, they would collide in long runs.
	if each := len(src) / entryBytes / tables; each > 0 {
		for i := range x.tables {
			x.tables[i] = newTable(each)
		}
	}
	for ; len(src) > 0; src = src[entryBytes:] {
		id, off := ID(src[:16]), record.Offset(field(2))
		if s := x.table(id).find(id); s == nil || s.offset < off {
			x.table(id).add(id, off, x.floor)
		}
	}
	return nil
}
