package group

import (
	"maps"
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Copy is the place of a record's dead letter.
type Copy struct {
	Partition
	TopicID string
	Offset  record.Offset
	// Floor is the signed floor of the letter if that is above Offset, or 0. It distinguishes letters with the same offset.
	Floor record.Offset
}

// redriven has the dead letters of the records that are delivered again. Such a record outlives its original: it stays
// open when the position passes it, and the caller then reads the copy. Moving the position back instead would make it
// point at deleted records, and publishing the record again would give it to other groups, too.
type redriven struct {
	copies   map[record.Offset]Copy
	uncopied []record.Offset // removed from copies since the last TakeUncopied
}

// Redrive works like Reopen for a record with a dead letter. With deleted, the log does not have the record any more.
func (r *Records) Redrive(off record.Offset, key uint64, from Copy, deleted bool) bool {
	if r.State(off) != Done {
		return false
	}
	if deleted {
		delete(r.earlier, off)
		r.revive(off, key)
	} else {
		r.Reopen(off, key)
	}
	r.SetCopy(off, from)
	return true
}

// IsRedrivenSince reports whether a redrive has restarted the deliveries of a record after the delivery with a number.
func (r *Records) IsRedrivenSince(off record.Offset, number uint64) bool {
	_, isRedriven := r.copies[off]
	o, _ := r.open.get(off)
	return isRedriven && number < o.first
}

// SetCopy makes a record that is not done outlive its original.
func (r *Records) SetCopy(off record.Offset, from Copy) {
	if r.copies == nil {
		r.copies = make(map[record.Offset]Copy)
	}
	r.copies[off] = from
}

// revive opens a record that the position has passed.
func (r *Records) revive(off record.Offset, key uint64) {
	if r.resume(off, key) {
		r.offer(off)
	}
}

// isPassed reports whether the position or the ranges above it include a record. They include all spare offsets.
func (r *Records) isPassed(off record.Offset) bool {
	return off < r.position || r.done.Contains(off) || IsSpare(off)
}

// Spare offsets stand for dead letters whose own offset belongs to another record now, or to a future one. They are just
// below the highest offset that a reply subject can have.
const (
	spareCount = 1 << 32
	spareFirst = 1<<42 - 2*spareCount
)

// IsSpare reports whether an offset is a result of Spare.
func IsSpare(off record.Offset) bool { return off >= spareFirst && off < spareFirst+spareCount }

// Spare returns an unused spare offset. It depends on the letter, so that a late acknowledgement meets no other one.
func (r *Records) Spare(letter Copy) record.Offset {
	const perPartition = 1 << 22
	for n := record.Offset(letter.ID)*perPartition + letter.Offset; ; n++ {
		if off := spareFirst + n%spareCount; r.State(off) == Done {
			return off
		}
	}
}

// CopyOf returns the dead letter to read for a record, if the log that begins at start does not have the original.
func (r *Records) CopyOf(off, start record.Offset) (Copy, bool) {
	c, ok := r.copies[off]
	return c, ok && (off < start || r.isPassed(off))
}

// Copies returns the dead letters of all records that are not done. The result is valid until the next change.
func (r *Records) Copies() map[record.Offset]Copy { return r.copies }

// SetCopies sets the result of Copies in a new Records. Call it after SetRetries.
func (r *Records) SetCopies(all map[record.Offset]Copy) {
	r.copies = all
	for _, off := range slices.Sorted(maps.Keys(all)) {
		if r.isPassed(off) {
			r.revive(off, 0)
		}
	}
}

// Revived returns how many open records the position has passed.
func (r *Records) Revived() (n int64) {
	for off := range r.copies {
		if r.isPassed(off) {
			n++
		}
	}
	return n
}

// TakeUncopied returns the records that have left Copies since the last call.
func (r *Records) TakeUncopied() []record.Offset {
	all := r.uncopied
	r.uncopied = nil
	return all
}

// keepCopied opens the records with copies from the position up to start, so that Trim does not skip them.
func (r *Records) keepCopied(start record.Offset) {
	for off := range r.copies {
		if off >= start || r.isPassed(off) {
			continue
		}
		r.skipped--
		if _, open := r.open.get(off); !open {
			r.revive(off, 0)
		}
	}
}

// passOver finishes offsets at which the reader has found no records. Those with copies stay open. So do those that were
// opened before they were read, because the filter may have changed since their delivery.
func (r *Records) passOver(one Range) {
	for off := range r.copies {
		if _, open := r.open.get(off); !open && off >= one.From && off < one.To && !r.isPassed(off) {
			r.revive(off, 0)
		}
	}
	for _, off := range r.open.offsetsIn(Range{From: one.From, To: min(one.To, r.reached)}) {
		if _, copied := r.copies[off]; !copied {
			r.finishRange(Range{From: one.From, To: off})
			one.From = off + 1
		}
	}
	r.finishRange(one)
}

func (r *Records) dropCopy(off record.Offset) {
	if _, ok := r.copies[off]; ok {
		delete(r.copies, off)
		r.uncopied = append(r.uncopied, off)
	}
}
