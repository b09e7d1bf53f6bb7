// Package offsetrange has sets of offsets that are kept as sorted lists of ranges.
package offsetrange

import (
	"cmp"
	"math"
	"slices"
	"sort"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Range is the offsets in [From, To). The names of its fields are part of stored formats.
type Range struct{ From, To record.Offset }

// List is a set of offsets: ascending ranges that do not overlap. They touch only if Insert has added them.
type List []Range

// search returns the index of the first range that ends at or after off.
func (r List) search(off record.Offset) int {
	if n := len(r); n == 0 || r[n-1].To < off { // the usual case
		return n
	}
	i, _ := slices.BinarySearchFunc(r, off, func(one Range, off record.Offset) int { return cmp.Compare(one.To, off) })
	return i
}

// Contains reports whether off is in the set.
func (r List) Contains(off record.Offset) bool {
	i := r.search(off + 1)
	return i < len(r) && r[i].From <= off
}

// Add returns the set with the offsets of one more range.
func (r List) Add(one Range) List {
	if one.From >= one.To {
		return r
	}
	if n := len(r); n > 0 && one.From >= r[n-1].From && one.From <= r[n-1].To { // the usual case
		r[n-1].To = max(r[n-1].To, one.To)
		return r
	}
	first := r.search(one.From)
	last := first
	for ; last < len(r) && r[last].From <= one.To; last++ {
		one.From = min(one.From, r[last].From)
		one.To = max(one.To, r[last].To)
	}
	return slices.Replace(r, first, last, one)
}

// Remove returns the set without one offset.
func (r List) Remove(off record.Offset) List {
	i := r.search(off + 1)
	if i == len(r) || r[i].From > off {
		return r
	}
	var rest []Range
	for _, part := range [2]Range{{r[i].From, off}, {off + 1, r[i].To}} {
		if part.From < part.To {
			rest = append(rest, part)
		}
	}
	return slices.Replace(r, i, i+1, rest...)
}

// Without returns a new set with the offsets that are not in other.
func (r List) Without(other List) (rest List) {
	for _, one := range r {
		for i := other.search(one.From + 1); i < len(other) && other[i].From < one.To; i++ {
			rest = rest.Add(Range{one.From, other[i].From})
			one.From = other[i].To
		}
		rest = rest.Add(one)
	}
	return rest
}

// From returns the set without the offsets below off. It reuses r.
func (r List) From(off record.Offset) List {
	n := 0
	for n < len(r) && r[n].To <= off {
		n++
	}
	r = slices.Delete(r, 0, n)
	if len(r) > 0 {
		r[0].From = max(r[0].From, off)
	}
	return r
}

// CountBelow returns the number of offsets in the set that are below off.
func (r List) CountBelow(off record.Offset) int64 {
	n := int64(0)
	for _, one := range r {
		if one.From >= off {
			break
		}
		n += int64(min(one.To, off) - one.From)
	}
	return n
}

// CountIn returns the number of offsets in the set that are in [lo, hi).
func (r List) CountIn(lo, hi record.Offset) (n int64) {
	if lo >= hi {
		return 0
	}
	for _, one := range r.Overlapping(Range{lo, hi}) {
		n += int64(min(one.To, hi) - max(one.From, lo))
	}
	return n
}

// Count returns the number of offsets in the set.
func (r List) Count() int64 {
	if len(r) == 0 {
		return 0
	}
	return r.CountBelow(r[len(r)-1].To)
}

// Skip returns the end of the range that contains an offset, or else the offset.
func (r List) Skip(off record.Offset) record.Offset {
	if next := r.Next(off); next.From <= off {
		return next.To
	}
	return off
}

// EndingAfter returns the part of r whose ranges end after an offset.
func (r List) EndingAfter(off record.Offset) List {
	return r[sort.Search(len(r), func(i int) bool { return r[i].To > off }):]
}

// Next returns the first range that ends after an offset, or a range after all offsets.
func (r List) Next(off record.Offset) Range {
	if rest := r.EndingAfter(off); len(rest) > 0 {
		return rest[0]
	}
	return Range{From: math.MaxInt64, To: math.MaxInt64}
}

// Overlapping returns the part of r whose ranges have any offset of another range.
func (r List) Overlapping(other Range) List {
	rest := r.EndingAfter(other.From)
	return rest[:sort.Search(len(rest), func(i int) bool { return rest[i].From >= other.To })]
}

// Insert adds ranges whose offsets are not in the set yet. Unlike Add, it does not join ranges that touch. It reuses r.
func (r List) Insert(more List) List {
	if len(more) == 0 {
		return r
	}
	sorted := len(r) - len(r.EndingAfter(more[0].From))
	r = append(r, more...)
	slices.SortFunc(r[sorted:], func(a, b Range) int { return cmp.Compare(a.From, b.From) })
	return r
}

// LiveSet is a set of offsets that only shrinks.
type LiveSet interface {
	// Next returns the first offset of the set from an offset on.
	Next(record.Offset) record.Offset
	// Live returns how many offsets of [lo, hi) are in the set.
	Live(lo, hi record.Offset) int64
}

// Missing returns the offsets of [lo, hi) that are not in a set.
func Missing(set LiveSet, lo, hi record.Offset) (r List) {
	for step := record.Offset(1); lo < hi; {
		if next := min(set.Next(lo), hi); next > lo {
			r = append(r, Range{lo, next})
			lo = next
			step = 1
		} else if to := min(lo+step, hi); step == 1 || set.Live(lo, to) == int64(to-lo) {
			lo = to
			step *= 2
		} else {
			step /= 2
		}
	}
	return r
}
