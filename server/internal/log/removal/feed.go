package removal

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"

	"github.com/RoaringBitmap/roaring/v2"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Position names a state of a Feed. Feeds with the same position have the same offsets. The zero value is the empty one.
type Position struct {
	Run   uint64 `json:"run"`   // random; a leader begins a new run
	Count uint64 `json:"count"` // number of ranges that were added in the run
}

// PositionBytes is the size of an encoded Position.
const PositionBytes = 16

// Append encodes the position.
func (p Position) Append(dst []byte) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(dst, p.Run), p.Count)
}

// PositionAt decodes the position at the start of b. It returns the zero value if b is too short.
func PositionAt(b []byte) Position {
	if len(b) < PositionBytes {
		return Position{}
	}
	return Position{binary.BigEndian.Uint64(b), binary.BigEndian.Uint64(b[8:])}
}

// Includes reports whether p has all removals of other.
func (p Position) Includes(other Position) bool { return p.Run == other.Run && p.Count >= other.Count }

// RecentMax limits the recent ranges that a Feed keeps. When it has more, it drops the older half. A copy that needs a
// dropped range gets the whole set instead.
const RecentMax = 1 << 16

// Feed is a Set with its newest changes, from which copies of it are brought up to date. It is safe for concurrent use.
type Feed struct {
	Set
	at     Position // guarded by mu, like recent
	recent []Range  // the newest ranges, which end at the position
}

// Position returns the present position.
func (f *Feed) Position() Position {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.at
}

// Add marks the offsets of ranges as removed. An empty range only advances the position. If the function with is not
// nil, it is called before readers can see the change.
func (f *Feed) Add(ranges []Range, with func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.addLocked(ranges)
	if with != nil {
		with()
	}
}

func (f *Feed) addLocked(ranges []Range) {
	for _, r := range ranges {
		f.removeLocked(r)
	}
	if f.recent = append(f.recent, ranges...); len(f.recent) > RecentMax {
		f.recent = append(make([]Range, 0, RecentMax), f.recent[len(f.recent)-RecentMax/2:]...)
	}
	f.at.Count += uint64(len(ranges))
	f.version.Add(1)
}

// LimitRecent keeps only n recent ranges if there are twice as many.
func (f *Feed) LimitRecent(n int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.recent) >= 2*n {
		f.recent = slices.Clone(f.recent[len(f.recent)-n:])
	}
}

// Fork returns a copy in a new run, without the removals from the offset end on.
func (f *Feed) Fork(end record.Offset) *Feed {
	f.mu.RLock()
	defer f.mu.RUnlock()
	next := &Feed{at: Position{Run: rand.Uint64() | 1}}
	for _, p := range f.parts {
		next.parts = append(next.parts, p.Clone())
	}
	next.end.Store(f.end.Load())
	next.truncateLocked(end)
	return next
}

// ForkWithout returns a copy in a new run, without the removals in a range.
func (f *Feed) ForkWithout(r Range) *Feed {
	next := f.Fork(math.MaxInt64)
	next.Set.addLocked(r.From, min(r.To, next.End()))
	for _, p := range next.parts {
		p.RunOptimize()
	}
	return next
}

// An update brings a copy to a position. Positions are big-endian, and the other numbers are varints:
//
//	position · 0 · { start, as the distance from the end of the previous range · length }…   the last ranges before it
//	position · 1 · end of the set · { length · bitmap in Roaring's portable format }…        the whole set
const (
	updateRanges byte = 0
	updateWhole  byte = 1
)

// offsetMax limits what a damaged update can make a Feed allocate. Sequence numbers of streams end below it.
const offsetMax = 1 << 48

// Errors of updates.
var (
	ErrMalformed = errors.New("malformed list of removed records")
	// ErrGap means that the update continues another position. The caller asks for one from its own.
	ErrGap = errors.New("the list of removed records lacks earlier changes")
)

// Since appends the update for a copy with a position. It appends nothing if the copy is up to date.
func (f *Feed) Since(dst []byte, p Position) []byte {
	f.mu.RLock()
	defer f.mu.RUnlock()
	if p == f.at {
		return dst
	}
	ranges, ok := f.rangesSinceLocked(p)
	if !ok {
		return f.appendWholeLocked(dst)
	}
	dst = append(f.at.Append(dst), updateRanges)
	var previous record.Offset
	for _, r := range ranges {
		dst = binary.AppendVarint(binary.AppendVarint(dst, int64(r.From-previous)), int64(r.To-r.From))
		previous = r.To
	}
	return dst
}

// RangesSince returns the ranges that were added after a position, and the present position. It returns false if the Feed
// does not continue that position, or has dropped some of these ranges.
func (f *Feed) RangesSince(p Position) (ranges []Range, now Position, ok bool) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	ranges, ok = f.rangesSinceLocked(p)
	return slices.Clone(ranges), f.at, ok
}

func (f *Feed) rangesSinceLocked(p Position) ([]Range, bool) {
	if !f.at.Includes(p) || f.at.Count-p.Count > uint64(len(f.recent)) {
		return nil, false
	}
	return f.recent[len(f.recent)-int(f.at.Count-p.Count):], true
}

// Update is Since with a result that is never empty. So Apply fails if the copy has left that position meanwhile.
func (f *Feed) Update(p Position) []byte {
	if update := f.Since(nil, p); len(update) > 0 {
		return update
	}
	return append(p.Append(nil), updateRanges)
}

// Whole appends the update for a copy with any position.
func (f *Feed) Whole(dst []byte) []byte {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.appendWholeLocked(dst)
}

func (f *Feed) appendWholeLocked(dst []byte) []byte {
	dst = binary.AppendVarint(append(f.at.Append(dst), updateWhole), f.end.Load())
	for _, p := range f.parts {
		b, _ := p.ToBytes() // writing to memory cannot fail
		dst = append(binary.AppendVarint(dst, int64(len(b))), b...)
	}
	return dst
}

type update struct {
	to     Position
	whole  bool
	ranges []Range
	end    record.Offset
	parts  []*roaring.Bitmap
}

func parseUpdate(b []byte) (u update, _ error) {
	if len(b) <= PositionBytes || b[PositionBytes] > updateWhole {
		return u, ErrMalformed
	}
	u.to, u.whole, b = PositionAt(b), b[PositionBytes] == updateWhole, b[PositionBytes+1:]
	number := func(add record.Offset) record.Offset { // -1: malformed
		v, n := binary.Varint(b)
		if sum := record.Offset(v) + add; n > 0 && sum >= 0 && sum <= offsetMax {
			b = b[n:]
			return sum
		}
		return -1
	}
	for previous := record.Offset(0); !u.whole && len(b) > 0; {
		from := number(previous)
		if previous = number(from); from < 0 || previous < from {
			return u, ErrMalformed
		}
		u.ranges = append(u.ranges, Range{From: from, To: previous})
	}
	if u.whole {
		u.end = number(0)
	}
	for len(b) > 0 {
		size, part := number(0), roaring.New()
		if size < 0 || int(size) > len(b) {
			return u, ErrMalformed
		}
		if err := part.UnmarshalBinary(b[:size]); err != nil {
			return u, fmt.Errorf("%w: %w", ErrMalformed, err)
		}
		u.parts, b = append(u.parts, part), b[size:]
	}
	if u.end < 0 || u.end > record.Offset(len(u.parts))<<partBits || uint64(len(u.ranges)) > u.to.Count {
		return u, ErrMalformed
	}
	return u, nil
}

// continues reports whether a copy with a position can take the update.
func (u *update) continues(p Position) bool {
	return u.whole || p.Includes(Position{u.to.Run, u.to.Count - uint64(len(u.ranges))})
}

// Apply applies a result of Since or Whole. It ignores an update that the Feed already has.
func (f *Feed) Apply(b []byte) error {
	u, err := parseUpdate(b)
	if err != nil {
		return err
	}
	return f.apply(&u)
}

func (f *Feed) apply(u *update) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case f.at.Includes(u.to):
	case !u.continues(f.at):
		return ErrGap
	case u.whole:
		f.at, f.recent, f.parts = u.to, nil, u.parts
		f.end.Store(int64(u.end))
		f.version.Add(1)
	default:
		f.addLocked(u.ranges[len(u.ranges)-int(u.to.Count-f.at.Count):])
	}
	return nil
}
