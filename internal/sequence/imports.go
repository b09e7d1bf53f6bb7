package sequence

import (
	"fmt"
	"math"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// The import of a bridge is a producer whose batches have a position instead of a sequence number. The position says how
// far the source is copied to the partition. Its high bits are in the producer epoch, and its low ones in the base
// sequence. Until the leader sets the base offset, that field has the position that the batch continues.
const (
	importPrefix = 0x1b1d // the first bits of the producer id, which NewID never returns
	importBits   = 48
	numberBits   = 31

	// PositionMax is the highest position.
	PositionMax = 1<<46 - 1
)

// NewImportID returns a producer id for an import.
func NewImportID(random uint64) int64 {
	return importPrefix<<importBits | int64(random>>(64-importBits))
}

// IsImport reports whether a producer id is that of an import.
func IsImport(id int64) bool { return id>>importBits == importPrefix }

// SetPosition makes b the batch that moves an import from one position to a later one.
func SetPosition(b record.Batch, id int64, from, to uint64) {
	s := spanAt(to)
	b.SetProducer(id, s.epoch, int32(s.first))
	b.SetBase(record.Offset(from))
}

func spanAt(position uint64) span {
	return span{first: Number(position & math.MaxInt32), records: 1, epoch: int16(position >> numberBits)}
}

func (s span) position() uint64 { return uint64(s.epoch)<<numberBits | uint64(s.first) }

// Mark is the position of an import after the batch at Base.
type Mark struct {
	Producer int64
	Base     record.Offset
	Position uint64
}

// Position returns the position of an import, or initial if it has no batch.
func (t *Table) Position(id int64, initial uint64) uint64 {
	if p := t.producers[id]; p != nil {
		return p.batches[0].position()
	}
	return initial
}

// AdmitImport works like Admit for the batch of an import, which must continue the present position. So of two
// processes that copy the same messages, only one stores each.
func (t *Table) AdmitImport(b record.Batch, initial uint64) Verdict {
	id := b.ProducerID()
	position := t.Position(id, initial)
	if p, inGroup := t.admitted[id]; inGroup {
		position = p.batches[0].position()
	}
	s := spanOf(b)
	if uint64(b.BaseOffset()) != position || s.position() <= position {
		what := fmt.Sprintf("the import is at position %d, and the batch leads from %d to %d", position, b.BaseOffset(), s.position())
		return Verdict{Err: errcode.New(errcode.ProducerFenced, what, "continue at the position in BRIDGE STATE")}
	}
	return t.admit(id, producer{}, batch{span: s})
}

// Marks returns those of all remembered batches of imports.
func (t *Table) Marks() (all []Mark) {
	for id, p := range t.producers {
		if !IsImport(id) {
			continue
		}
		for _, b := range p.batches {
			if b.records > 0 {
				all = append(all, Mark{id, b.base, b.position()})
			}
		}
	}
	return all
}

// AddMark remembers a batch that has left the log, unless a later one is known.
func (t *Table) AddMark(m Mark, now time.Time) {
	if p := t.producers[m.Producer]; p == nil || p.batches[0].base < m.Base {
		t.add(m.Producer, batch{spanAt(m.Position), m.Base}, now)
	}
}

func (t *Table) isPinned(id int64) bool { return IsImport(id) && t.Pinned != nil && t.Pinned(id) }
