package group

import (
	"cmp"
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Range is the offsets in [From, To).
type Range struct{ From, To record.Offset }

// Ranges is a set of offsets: ascending ranges that do not touch.
type Ranges []Range

// search returns the index of the first range that ends at or behind off.
func (r Ranges) search(off record.Offset) int {
	if n := len(r); n == 0 || r[n-1].To < off { // the usual case
		return n
	}
	i, _ := slices.BinarySearchFunc(r, off, func(one Range, off record.Offset) int { return cmp.Compare(one.To, off) })
	return i
}

// Contains reports whether off is in the set.
func (r Ranges) Contains(off record.Offset) bool {
	i := r.search(off + 1)
	return i < len(r) && r[i].From <= off
}

// Add returns the set with the offsets of one more range.
func (r Ranges) Add(one Range) Ranges {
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
func (r Ranges) Remove(off record.Offset) Ranges {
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
func (r Ranges) Without(other Ranges) (rest Ranges) {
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
func (r Ranges) From(off record.Offset) Ranges {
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
func (r Ranges) CountBelow(off record.Offset) int64 {
	n := int64(0)
	for _, one := range r {
		if one.From >= off {
			break
		}
		n += int64(min(one.To, off) - one.From)
	}
	return n
}

// Count returns the number of offsets in the set.
func (r Ranges) Count() int64 {
	if len(r) == 0 {
		return 0
	}
	return r.CountBelow(r[len(r)-1].To)
}
