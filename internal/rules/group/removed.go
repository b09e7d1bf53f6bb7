package group

import (
	"math/bits"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Trim reports that the records below start were deleted. Those with a Copy stay open.
func (r *Records) Trim(start record.Offset) {
	if start <= r.position {
		return
	}
	r.skipped += int64(start-r.position) - r.done.CountBelow(start)
	r.keepCopied(start)
	for _, off := range r.open.find(func(s summary) bool { return s.lowest < start }) {
		if _, copied := r.copies[off]; !copied {
			r.close(off)
		}
	}
	r.finishRange(Range{From: r.position, To: start})
}

// Pass reports that the log holds no records from Next up to off. damaged says that there were some, which cannot be read.
func (r *Records) Pass(off record.Offset, damaged bool) {
	next := r.Next()
	if off <= next {
		return
	}
	if damaged {
		r.skipped += int64(off - next)
	}
	r.next = off
	r.passOver(Range{From: next, To: off})
}

// Remove reports that a record has left the middle of the log. It is done, unless it has a Copy.
func (r *Records) Remove(off record.Offset) {
	if _, copied := r.copies[off]; !copied {
		r.close(off)
	}
	if !r.isPassed(off) {
		r.passOver(Range{From: off, To: off + 1})
	}
}

// RemoveOpen calls Remove for each open record that is removed.
func (r *Records) RemoveOpen(isRemoved func(record.Offset) bool) {
	for at, c := range r.open.chunks {
		for used := c.used; used != 0; used &= used - 1 {
			if off := at*chunkRecords + record.Offset(bits.TrailingZeros32(used)); isRemoved(off) {
				r.Remove(off)
			}
		}
	}
}

// RemoveOpenIn calls Remove for each open record in a range.
func (r *Records) RemoveOpenIn(one Range) {
	for _, off := range r.open.offsetsIn(one) {
		r.Remove(off)
	}
}

// Abandon ends the use of r, because the group continues at another position. What is in flight counts no longer.
func (r *Records) Abandon() {
	for _, off := range r.open.offsets() {
		o, _ := r.open.get(off)
		r.members.Move(o.consumer, -1)
		r.open.remove(off)
	}
}

// Skip passes over a record that cannot be read.
func (r *Records) Skip(off record.Offset) {
	if r.State(off) != Done {
		r.skipped++
		r.finish(off)
	}
}
