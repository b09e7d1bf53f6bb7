package sequence

import (
	"cmp"
	"fmt"
	"math"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// The import of a bridge is a producer whose batches have a Position instead of a sequence number. The sizes are in bits:
//
//	producer id:                   prefix (12) · random (26) · high bits of Milli (26)
//	producer epoch, base sequence: Count (30) · low bits of Milli (16)
//
// Until the leader sets the base offset, that field has the Count that the batch continues.
const (
	importPrefix = 0x1b1 // NewID never returns such an id
	importBits   = 52
	highBits     = 26
	highMask     = 1<<highBits - 1
	lowBits      = 16
	numberBits   = 31
	milliMax     = 1<<(highBits+lowBits) - 1 // in the year 2109

	// CountMax is the highest Count of a Position.
	CountMax = 1<<30 - 1
)

// Position says how far the source of an import is copied to a partition.
type Position struct {
	Count uint64 `json:"n,omitempty"`  // grows with each batch
	Milli int64  `json:"ms,omitempty"` // Unix time of the last message at the source
}

// Compare orders the positions of one import.
func (p Position) Compare(other Position) int { return cmp.Compare(p.Count, other.Count) }

// ClampMilli returns the nearest time that a Position can have.
func ClampMilli(unixMilli int64) int64 { return min(max(unixMilli, 0), milliMax) }

// NewImportID returns a producer id for an import.
func NewImportID(random uint64) int64 {
	return importPrefix<<importBits | int64(random>>(64-importBits))&^highMask
}

// IsImport reports whether a producer id is that of an import.
func IsImport(id int64) bool { return id>>importBits == importPrefix }

// ProducerOf returns the producer id of a batch, without the bits of a Position.
func ProducerOf(b record.Batch) int64 {
	if IsImport(b.ProducerID()) {
		return b.ProducerID() &^ highMask
	}
	return b.ProducerID()
}

// PositionOf returns the position after the batch of an import.
func PositionOf(b record.Batch) Position { return spanOf(b).position() }

// SetPosition makes b the batch that moves an import from one position to a later one.
func SetPosition(b record.Batch, id int64, from, to Position) {
	s := spanAt(to)
	b.SetProducer(id|int64(s.records-1), s.epoch, int32(s.first))
	b.SetBase(record.Offset(from.Count))
}

func spanAt(p Position) span {
	milli := ClampMilli(p.Milli)
	low := p.Count<<lowBits | uint64(uint16(milli))
	return span{first: Number(low & math.MaxInt32), records: int32(milli>>lowBits) + 1, epoch: int16(low >> numberBits)}
}

func (s span) position() Position {
	low := uint64(s.epoch)<<numberBits | uint64(s.first)
	return Position{Count: low >> lowBits, Milli: int64(s.records-1)<<lowBits | int64(uint16(low))}
}

// ImportMark is the position of an import after the batch at Base.
type ImportMark struct {
	Producer int64
	Base     record.Offset
	Position Position
}

// Position returns the position of an import, or initial if it has no batch.
func (t *Table) Position(id int64, initial Position) Position {
	if p := t.producers[id]; p != nil {
		return p.batches[0].position()
	}
	return initial
}

// AdmitImport works like Admit for the batch of an import, which must continue the present position. So of two
// processes that copy the same messages, only one stores each.
func (t *Table) AdmitImport(b record.Batch, initial Position) Verdict {
	id := ProducerOf(b)
	position := t.Position(id, initial)
	if p, inGroup := t.admitted[id]; inGroup {
		position = p.batches[0].position()
	}
	s := spanOf(b)
	if uint64(b.BaseOffset()) != position.Count || s.position().Count <= position.Count {
		what := fmt.Sprintf("the import is at position %d, and the batch leads from %d to %d", position.Count, b.BaseOffset(), s.position().Count)
		return Verdict{Err: errcode.New(errcode.ProducerFenced, what, "continue at the position in BRIDGE STATE")}
	}
	return t.admit(id, producer{}, batch{span: s})
}

// Marks returns those of all remembered batches of imports.
func (t *Table) Marks() (all []ImportMark) {
	for id, p := range t.producers {
		if !IsImport(id) {
			continue
		}
		for _, b := range p.batches {
			if b.records > 0 {
				all = append(all, ImportMark{id, b.base, b.position()})
			}
		}
	}
	return all
}

// AddMark remembers a batch that has left the log, unless a later one is known.
func (t *Table) AddMark(m ImportMark, now time.Time) {
	if p := t.producers[m.Producer]; p == nil || p.batches[0].base < m.Base {
		t.add(m.Producer, batch{spanAt(m.Position), m.Base}, now)
	}
}

func (t *Table) isPinned(id int64) bool { return t.Pinned != nil && t.Pinned(id) }
