package subjectlist

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"maps"
	"slices"
)

// Packed is a list in one piece. Its container provides the version and a checksum.
//
//	bytes of the directory, as an unsigned varint · directory · blocks
type Packed []byte

func (e *Encoder) pack() Packed {
	directory, blocks := e.Finish()
	return slices.Concat(binary.AppendUvarint(nil, uint64(len(directory))), directory, blocks)
}

// CRC returns the CRC-32C.
func (p Packed) CRC() uint32 { return crc32.Checksum(p, castagnoli) }

var errInvalid = errors.New("a list of subjects has invalid numbers")

// Find calls visit for the subjects that f selects, in ascending order.
func (p Packed) Find(f Filter, visit Visitor) error {
	d := decoder{rest: p}
	directory := d.bytes()
	if d.bad {
		return errInvalid
	}
	blocks, err := ReadBlocks(bytes.NewReader(d.rest), 0, directory, f)
	for _, b := range blocks {
		if !VisitBlock(b, f, visit) {
			return errInvalid
		}
	}
	return err
}

// Select returns a list with only the subjects that f selects.
func (p Packed) Select(f Filter) (Packed, error) {
	var e Encoder
	err := p.Find(f, func(subject []byte, records []uint32) { e.Add(string(subject), records) })
	return e.pack(), err
}

// Builder makes a list from records in ascending order. The zero value is ready.
type Builder struct {
	records map[string]*[]uint32
	memory  int
}

// The estimated memory of a record, and of a subject without its text.
const recordMemory, subjectMemory = 8, 64

// Add adds a record by its distance from the base.
func (b *Builder) Add(subject []byte, distance uint32) {
	records := b.records[string(subject)]
	if records == nil {
		if b.records == nil {
			b.records = make(map[string]*[]uint32)
		}
		records = new([]uint32)
		b.records[string(subject)] = records
		b.memory += subjectMemory + len(subject)
	}
	*records = append(*records, distance)
	b.memory += recordMemory
}

// Memory estimates the bytes that the Builder holds. The list is smaller.
func (b *Builder) Memory() int { return b.memory }

// Finish returns the list.
func (b *Builder) Finish() Packed {
	var e Encoder
	for _, subject := range slices.Sorted(maps.Keys(b.records)) {
		e.Add(subject, *b.records[subject])
	}
	return e.pack()
}
