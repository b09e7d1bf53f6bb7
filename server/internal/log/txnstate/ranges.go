package txnstate

import (
	"cmp"
	"math"
	"slices"
	"sort"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
)

// Ranges are the offsets of whole batches. They ascend, and do not overlap.
type Ranges []removal.Range

// Has reports whether a range contains an offset.
func (r Ranges) Has(off record.Offset) bool { return r.next(off).From <= off }

// Skip returns the end of the range that contains an offset, or else the offset.
func (r Ranges) Skip(off record.Offset) record.Offset {
	if next := r.next(off); next.From <= off {
		return next.To
	}
	return off
}

// from returns the ranges that end after an offset.
func (r Ranges) from(off record.Offset) Ranges {
	return r[sort.Search(len(r), func(i int) bool { return r[i].To > off }):]
}

// next returns the first of them, or a range after all offsets.
func (r Ranges) next(off record.Offset) removal.Range {
	if rest := r.from(off); len(rest) > 0 {
		return rest[0]
	}
	return removal.Range{From: math.MaxInt64, To: math.MaxInt64}
}

// overlapping returns the ranges with any offset of another one.
func (r Ranges) overlapping(other removal.Range) Ranges {
	rest := r.from(other.From)
	return rest[:sort.Search(len(rest), func(i int) bool { return rest[i].From >= other.To })]
}

// with adds ranges, as append does.
func (r Ranges) with(more Ranges) Ranges {
	if len(more) == 0 {
		return r
	}
	sorted := len(r) - len(r.from(more[0].From))
	r = append(r, more...)
	slices.SortFunc(r[sorted:], func(a, b removal.Range) int { return cmp.Compare(a.From, b.From) })
	return r
}
