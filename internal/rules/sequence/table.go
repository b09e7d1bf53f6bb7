package sequence

import (
	"fmt"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Table holds the last batches of the producers of one partition. The zero Table is empty.
type Table struct {
	// Pinned reports whether a producer is an import or has an open transaction. It is then not forgotten. May be nil.
	Pinned func(id int64) bool

	producers map[int64]*producer
	admitted  map[int64]producer // the producers of the current group, as they will be after its write
	oldest    int64              // no producer's last batch is older; Unix time in milliseconds
}

type producer struct {
	batches [BatchesMax]batch // newest first; unused ones have no records
	written int64             // Unix time of the newest batch in milliseconds
}

type batch struct {
	span
	base record.Offset
}

// span identifies a batch among those of its producer.
type span struct {
	first   Number
	records int32 // of an import: 1 + the high bits of Position.Milli
	epoch   int16
}

func spanOf(b record.Batch) span {
	s := span{first: Number(b.BaseSequence()), records: b.LastDelta() + 1, epoch: b.ProducerEpoch()}
	if IsImport(b.ProducerID()) {
		s.records = int32(b.ProducerID()&highMask) + 1
	}
	return s
}

func (p *producer) push(b batch) {
	copy(p.batches[1:], p.batches[:])
	p.batches[0] = b
}

// Verdict is the decision about a batch. The zero Verdict means that the batch is to be written.
type Verdict struct {
	Duplicate bool
	Original  record.Offset  // where the original of a duplicate begins
	Err       *errcode.Error // why the batch is refused
}

// BeginGroup begins a group of batches that are written together.
func (t *Table) BeginGroup() { clear(t.admitted) }

// Admit decides about a numbered batch that would be written at base. It assumes that the batches admitted since
// BeginGroup are written. Only Add has a lasting effect, so a failed write needs no rollback.
func (t *Table) Admit(b record.Batch, base record.Offset) Verdict {
	id, s := b.ProducerID(), spanOf(b)
	p, inGroup := t.admitted[id]
	if stored := t.producers[id]; !inGroup && stored != nil {
		p = *stored
	}
	for _, known := range p.batches {
		if known.span == s {
			return Verdict{Duplicate: true, Original: known.base}
		}
	}
	if err := checkOrder(id, p.batches[0].span, s); err != nil {
		return Verdict{Err: err}
	}
	return t.admit(id, p, batch{s, base})
}

// AdmitAny works like Admit, but the batch may have any sequence number if its producer is not known.
func (t *Table) AdmitAny(b record.Batch, base record.Offset) Verdict {
	id := b.ProducerID()
	if _, inGroup := t.admitted[id]; inGroup || t.producers[id] != nil {
		return t.Admit(b, base)
	}
	return t.admit(id, producer{}, batch{spanOf(b), base})
}

func (t *Table) admit(id int64, p producer, b batch) Verdict {
	if t.admitted == nil {
		t.admitted = make(map[int64]producer)
	}
	p.push(b)
	t.admitted[id] = p
	return Verdict{}
}

// checkOrder returns nil if s may follow last, which is zero if the producer is not known.
func checkOrder(id int64, last, s span) *errcode.Error {
	next := Number(0)
	if s.epoch == last.epoch {
		next = last.first.Add(last.records)
	}
	switch {
	case s.epoch < last.epoch:
		return errcode.New(errcode.ProducerFenced, fmt.Sprintf("producer %d has written with epoch %d, so epoch %d is fenced", id, last.epoch, s.epoch),
			"stop this producer, or get a new id with PRODUCERID")
	case s.first == next:
		return nil
	case last == span{}: // the producer may have expired after it wrote this batch
		return errcode.New(errcode.SequenceUnknown,
			fmt.Sprintf("the partition has no recent batch of producer %d, and sequence %d is not the first", id, s.first),
			"begin the next epoch with sequence 0")
	case s.epoch == last.epoch && s.first.IsBefore(next):
		return errcode.New(errcode.SequenceUnknown,
			fmt.Sprintf("producer %d has used sequence %d, and this batch is none of its last %d", id, s.first, BatchesMax),
			fmt.Sprintf("it may be in the log already, continue with sequence %d", next))
	}
	return errcode.New(errcode.SequenceGap, fmt.Sprintf("the next sequence of producer %d in epoch %d is %d, not %d", id, s.epoch, next, s.first),
		"send the missing batches first, or begin the next epoch with sequence 0")
}

// Add remembers a numbered batch of the log. Offsets ascend from call to call.
func (t *Table) Add(b record.Batch, now time.Time) {
	t.add(ProducerOf(b), batch{spanOf(b), b.BaseOffset()}, now)
}

// AddMarker ends the epochs below that of a transaction marker. The next batch of a new epoch has sequence 0.
// An unknown producer stays unknown, because it may have used the marker's epoch before.
func (t *Table) AddMarker(b record.Batch, now time.Time) {
	if p := t.producers[b.ProducerID()]; p != nil && b.ProducerEpoch() > p.batches[0].epoch {
		t.add(b.ProducerID(), batch{span{epoch: b.ProducerEpoch()}, b.BaseOffset()}, now)
	}
}

func (t *Table) add(id int64, b batch, now time.Time) {
	p := t.producers[id]
	if p == nil {
		if len(t.producers) >= ProducersMax {
			t.evict()
		}
		p = &producer{written: now.UnixMilli()}
		t.insert(id, p)
	}
	if p.batches[0] != b { // a rebuild reads a partly deleted batch again
		p.push(b)
	}
	p.written = max(p.written, now.UnixMilli())
}

func (t *Table) insert(id int64, p *producer) {
	if t.producers == nil {
		t.producers, t.oldest = make(map[int64]*producer), p.written
	}
	t.producers[id], t.oldest = p, min(t.oldest, p.written)
}

// evict forgets the tenth of the producers whose last batches have the lowest offsets.
func (t *Table) evict() {
	bases := make([]record.Offset, 0, len(t.producers))
	for id, p := range t.producers {
		if !t.isPinned(id) {
			bases = append(bases, p.batches[0].base)
		}
	}
	slices.Sort(bases)
	t.retain(func(p *producer) bool { return len(bases) > 0 && p.batches[0].base >= bases[len(bases)/10] })
}

// retain moves the selected and the pinned producers to a new map, because maps never shrink.
func (t *Table) retain(selected func(*producer) bool) {
	old := t.producers
	*t = Table{Pinned: t.Pinned}
	for id, p := range old {
		if selected(p) || t.isPinned(id) {
			t.insert(id, p)
		}
	}
}

// Expire forgets the producers that have not written for Lifetime.
func (t *Table) Expire(now time.Time) {
	if limit := now.Add(-Lifetime).UnixMilli(); t.oldest <= limit {
		for id, p := range t.producers {
			if t.isPinned(id) {
				p.written = now.UnixMilli()
			}
		}
		t.retain(func(p *producer) bool { return p.written > limit })
	}
}

// Due returns the earliest time at which Expire may forget a producer, or the zero Time if the table is empty.
func (t *Table) Due() time.Time {
	if len(t.producers) == 0 {
		return time.Time{}
	}
	return time.UnixMilli(t.oldest).Add(Lifetime)
}

// Below returns a table without imports that describes the log below an offset. If later batches have displaced all
// earlier ones of a producer, it keeps the sequence number with which these begin.
func (t *Table) Below(end record.Offset) (older Table) {
	for id, p := range t.producers {
		kept := &producer{written: p.written}
		if i := slices.IndexFunc(p.batches[:], func(b batch) bool { return b.base < end }); i >= 0 {
			copy(kept.batches[:], p.batches[i:])
		} else if oldest := p.batches[BatchesMax-1]; end > 0 {
			kept.batches[0] = batch{span{first: oldest.first, epoch: oldest.epoch}, end - 1}
		}
		if kept.batches[0].span != (span{}) && !IsImport(id) {
			older.insert(id, kept)
		}
	}
	return older
}

// Remembered has the offsets at which the oldest and the newest remembered batch of a producer begin.
type Remembered struct{ Oldest, Newest record.Offset }

// Remembered describes all producers by their ids.
func (t *Table) Remembered() map[int64]Remembered {
	all := make(map[int64]Remembered, len(t.producers))
	for id, p := range t.producers {
		r := Remembered{Oldest: p.batches[0].base, Newest: p.batches[0].base}
		for _, b := range p.batches {
			if b.records > 0 {
				r.Oldest = b.base
			}
		}
		all[id] = r
	}
	return all
}

// Description describes the newest batch of a producer.
type Description struct {
	ID           int64
	Epoch        int16
	LastSequence Number // -1: no record of the epoch is known
	Written      time.Time
}

// Describe returns all producers except imports, by their ids.
func (t *Table) Describe() map[int64]Description {
	all := make(map[int64]Description, len(t.producers))
	for id, p := range t.producers {
		newest := p.batches[0]
		d := Description{ID: id, Epoch: newest.epoch, LastSequence: -1, Written: time.UnixMilli(p.written)}
		if newest.records > 0 {
			d.LastSequence = newest.first.Add(newest.records - 1)
		}
		if !IsImport(id) {
			all[id] = d
		}
	}
	return all
}
