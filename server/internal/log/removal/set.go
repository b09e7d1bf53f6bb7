// Package removal keeps which records of a partition are removed, although the log may still have them. A Set answers
// readers, a Feed passes its changes to other brokers, and a Store keeps those of a replica on disk.
package removal

import (
	"iter"
	"sync"
	"sync/atomic"

	"github.com/RoaringBitmap/roaring/v2"

	"github.com/trunkline-mq/trunkline/internal/rules/offsetrange"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Range is the offsets [From, To).
type Range = offsetrange.Range

// Append adds a range to a list, and joins it with the last one if they touch.
func Append(all []Range, r Range) []Range {
	if n := len(all); n > 0 && all[n-1].To == r.From {
		all[n-1].To = r.To
		return all
	}
	return append(all, r)
}

const (
	partBits  = 32 // a bitmap has the offsets that differ only in these bits
	blockBits = 16 // the same for a container of a bitmap
)

// Set has the removed offsets of a partition. It is safe for concurrent use, and nil has none.
//
// It stores the offsets that remain, so its size follows the live records and not the history.
type Set struct {
	end     atomic.Int64 // no offset from here on is removed; changed with mu held
	version atomic.Uint64

	mu    sync.RWMutex
	parts []*roaring.Bitmap // the live offsets below covered(end)
}

// covered returns the end of the block that contains end-1.
func covered(end record.Offset) record.Offset {
	return (end + 1<<blockBits - 1) >> blockBits << blockBits
}

// End returns an offset from which on none is removed.
func (s *Set) End() record.Offset {
	if s == nil {
		return 0
	}
	return record.Offset(s.end.Load())
}

// Version changes with every removal.
func (s *Set) Version() uint64 {
	if s == nil {
		return 0
	}
	return s.version.Load()
}

// Has reports whether the record at an offset is removed.
func (s *Set) Has(off record.Offset) bool {
	if off >= s.End() {
		return false
	}
	s.mu.RLock()
	defer s.mu.RUnlock()
	return off < s.End() && (off < 0 || !s.parts[off>>partBits].Contains(uint32(off)))
}

// span is a range of the offsets in one bitmap.
type span struct {
	*roaring.Bitmap
	base   record.Offset
	lo, hi uint64
}

// spansLocked yields the parts of [lo, hi), which the bitmaps must cover.
func (s *Set) spansLocked(lo, hi record.Offset) iter.Seq[span] {
	return func(yield func(span) bool) {
		for lo = max(lo, 0); lo < hi; {
			base := lo >> partBits << partBits
			next := min(hi, base+1<<partBits)
			if !yield(span{s.parts[lo>>partBits], base, uint64(lo - base), uint64(next - base)}) {
				return
			}
			lo = next
		}
	}
}

// Next returns the first offset from off on that is not removed.
func (s *Set) Next(off record.Offset) record.Offset {
	if off >= s.End() {
		return off
	}
	s.mu.RLock()
	defer s.mu.RUnlock()
	end := s.End()
	for p := range s.spansLocked(off, end) {
		if p.Contains(uint32(p.lo)) {
			return p.base + record.Offset(p.lo)
		}
		if next := p.NextValue(uint32(p.lo)); next >= 0 {
			return p.base + record.Offset(next)
		}
	}
	return max(off, end)
}

// Live returns how many offsets in [lo, hi) are not removed.
func (s *Set) Live(lo, hi record.Offset) int64 {
	if lo >= s.End() {
		return int64(max(hi-lo, 0))
	}
	s.mu.RLock()
	defer s.mu.RUnlock()
	n := int64(max(hi-max(lo, s.End()), 0))
	for p := range s.spansLocked(lo, min(hi, s.End())) {
		n += int64(p.CardinalityInRange(p.lo, p.hi))
	}
	return n
}

// Last returns the highest offset in [lo, hi] from which on n offsets below hi are not removed, or lo if there are fewer.
func (s *Set) Last(lo, hi record.Offset, n int64) record.Offset {
	for top := hi; lo < top; {
		if mid := top - (top-lo)/2; s.Live(mid, hi) >= n {
			lo = mid
		} else {
			top = mid - 1
		}
	}
	return lo
}

func (s *Set) removeLocked(r Range) {
	if r.From >= r.To {
		return
	}
	if end := s.End(); r.To > end {
		for record.Offset(len(s.parts))<<partBits < r.To {
			s.parts = append(s.parts, roaring.New())
		}
		s.addLocked(covered(end), r.From)
		s.addLocked(max(covered(end), r.To), covered(r.To))
		s.end.Store(int64(r.To))
	}
	for p := range s.spansLocked(r.From, r.To) {
		if p.hi-p.lo == 1 {
			p.Remove(uint32(p.lo))
		} else {
			p.RemoveRange(p.lo, p.hi)
		}
	}
}

func (s *Set) addLocked(lo, hi record.Offset) {
	for p := range s.spansLocked(lo, hi) {
		p.AddRange(p.lo, p.hi)
	}
}

// truncateLocked forgets the removals from an offset on.
func (s *Set) truncateLocked(end record.Offset) {
	if before := s.End(); end < before {
		for p := range s.spansLocked(end, covered(before)) {
			p.RemoveRange(p.lo, p.hi)
		}
		s.addLocked(end, covered(end))
		s.end.Store(int64(end))
	}
}
