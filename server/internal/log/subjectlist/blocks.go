// Package subjectlist encodes which records of a range have which subject, for index files and for objects in a bucket.
package subjectlist

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// A list is a directory and blocks. The directory has an entry for each block:
//
//	length of subject · first subject of the block · bytes of the block
//
// A block contains subjects in ascending order and ends with its checksum. A subject has
//
//	bytes shared with the previous subject · length of the rest · rest · number of records · distances of the records
//
// from each other, the first from base. These numbers are unsigned varints.
const (
	// blockBytes is the size after which a block ends. A reader of one subject reads one block of each file.
	blockBytes = 16 << 10
	sumBytes   = 4 // CRC-32C, big-endian
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Encoder writes a list. The zero value is ready.
type Encoder struct {
	directory, blocks []byte
	start             int    // of the last block
	previous          string // its last subject
}

// Add adds the next subject in ascending order, with records as a Visitor gets them.
func (e *Encoder) Add(subject string, records []uint32) {
	if len(e.blocks) == e.start {
		e.directory = binary.AppendUvarint(e.directory, uint64(len(subject)))
		e.directory = append(e.directory, subject...)
	}
	shared := sharedBytes(e.previous, subject)
	e.previous = subject
	b := binary.AppendUvarint(e.blocks, uint64(shared))
	b = binary.AppendUvarint(b, uint64(len(subject)-shared))
	b = append(b, subject[shared:]...)
	b = binary.AppendUvarint(b, uint64(len(records)))
	before := uint32(0)
	for _, r := range records {
		b = binary.AppendUvarint(b, uint64(r-before))
		before = r
	}
	e.blocks = b
	if len(b)-e.start >= blockBytes {
		e.endBlock()
	}
}

func (e *Encoder) endBlock() {
	if len(e.blocks) == e.start {
		return
	}
	e.blocks = binary.BigEndian.AppendUint32(e.blocks, crc32.Checksum(e.blocks[e.start:], castagnoli))
	e.directory = binary.AppendUvarint(e.directory, uint64(len(e.blocks)-e.start))
	e.start = len(e.blocks)
	e.previous = ""
}

// Finish returns the two parts of the list.
func (e *Encoder) Finish() (directory, blocks []byte) {
	e.endBlock()
	return e.directory, e.blocks
}

func sharedBytes(a, b string) int {
	n := 0
	for n < len(a) && n < len(b) && a[n] == b[n] {
		n++
	}
	return n
}

// Visitor receives a subject and its records, as ascending distances from the base of their range. It must not keep
// either.
type Visitor func(subject []byte, records []uint32)

// ReadBlocks reads and checks the blocks that may have subjects which f selects. The first block is at byte at.
func ReadBlocks(file io.ReaderAt, at int64, directory []byte, f Filter) (blocks [][]byte, err error) {
	d := decoder{rest: directory}
	first := string(d.bytes())
	_, most := f.Page()
	found := 0 // may include Damaged
	for len(d.rest) > 0 && found <= most {
		size, end := int64(d.number()), ""
		if len(d.rest) > 0 {
			end = string(d.bytes())
		}
		if d.bad || size < sumBytes || size > record.BatchBytesMax {
			return nil, errors.New("invalid directory")
		}
		if f.mayMatch(first, end) {
			b := make([]byte, size)
			if _, err := file.ReadAt(b, at); err != nil {
				return nil, err
			}
			sum := binary.BigEndian.Uint32(b[size-sumBytes:])
			if b = b[:size-sumBytes]; crc32.Checksum(b, castagnoli) != sum {
				return nil, errors.New("a block fails its checksum")
			}
			blocks = append(blocks, b)
			if most > 0 {
				VisitBlock(b, f, func([]byte, []uint32) { found++ }) // the caller's visit reports an invalid block
			}
		}
		at, first = at+size, end
	}
	return blocks, nil
}

// VisitBlock calls visit for each subject in a block that f selects. It returns false if the block has invalid numbers.
func VisitBlock(b []byte, f Filter, visit Visitor) bool {
	d := decoder{rest: b}
	var subject []byte
	var records []uint32
	for len(d.rest) > 0 {
		shared := d.number()
		rest := d.bytes()
		if d.bad || shared > uint64(len(subject)) {
			return false
		}
		subject = append(subject[:shared], rest...)
		count, at := d.number(), uint32(0)
		if d.bad || count > uint64(len(d.rest)) {
			return false
		}
		if Matches(f, subject) {
			records = records[:0]
			for range count {
				at += uint32(d.number())
				records = append(records, at)
			}
			visit(subject, records)
			continue
		}
		for range count {
			d.skip()
		}
	}
	return !d.bad
}

// decoder reads numbers and byte strings. After an error it returns zero values, and bad is true.
type decoder struct {
	rest []byte
	bad  bool
}

func (d *decoder) number() uint64 {
	v, n := binary.Uvarint(d.rest)
	if n <= 0 {
		d.rest, d.bad = nil, true
		return 0
	}
	d.rest = d.rest[n:]
	return v
}

// skip passes a number without decoding it.
func (d *decoder) skip() {
	for i, b := range d.rest {
		if b < 0x80 {
			d.rest = d.rest[i+1:]
			return
		}
	}
	d.rest, d.bad = nil, true
}

func (d *decoder) bytes() []byte {
	n := d.number()
	if n > uint64(len(d.rest)) {
		d.rest, d.bad = nil, true
		return nil
	}
	b := d.rest[:n]
	d.rest = d.rest[n:]
	return b
}
