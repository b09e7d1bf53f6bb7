package subjectindex

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math"
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
	"github.com/trunkline-mq/trunkline/server/internal/log/subjectlist"
)

// Reader finds the records whose subject matches one of several patterns. It remembers what it has found, so that
// calls for ascending offsets are fast. It is not safe for concurrent use.
type Reader struct {
	index  *Index
	filter subjectlist.Filter
	latest *Latest   // nil: the filter alone selects
	key    readerKey // set by Borrow

	tail   span                  // the newest range at the last call
	id     uint64                // of the tail; a pointer would keep its memory
	cuts   uint64                // of the tail
	recent selection             // records of the tail
	counts map[record.Offset]int // number of selected records in complete ranges, by base

	here  span     // complete range whose records are known; empty: none
	found []uint32 // selected records of here, as distance from its base
	later int      // selected records of the complete ranges after here; -1: not known
	none  span     // offsets without selected records

	live     liveCount
	uploaded uploadedSearch
}

// liveCount has the selected records of a partition with removals. Their numbers by range would not stay valid.
type liveCount struct {
	span    // of the records that were added
	removed *removal.Set
	tally   removal.Tally
	added   int // records
}

// liveBehind is how many offsets before the last counted one a liveCount keeps, for callers with other positions.
const liveBehind = 1 << 22

// NewReader returns a reader for the records whose subjects match a pattern, in which * and > are wildcards.
func (x *Index) NewReader(patterns []string) *Reader { return x.NewLatestReader(patterns, nil) }

// NewLatestReader works like NewReader, but leaves out the records that latest does. It may be nil.
func (x *Index) NewLatestReader(patterns []string, latest *Latest) *Reader {
	return &Reader{index: x, filter: subjectlist.NewFilter(patterns), latest: latest, counts: make(map[record.Offset]int)}
}

// Next returns the first selected record at or after from and below the high watermark, and false if there is none. It
// also returns damaged records, whose subject is not known, so that the caller reads and reports them.
func (r *Reader) Next(ctx context.Context, from record.Offset) (off record.Offset, ok bool, err error) {
	return r.nextWithout(ctx, from, r.index.part.Removed)
}

// Selects reports whether the patterns select the record at an offset, even if it is removed. Unlike Next, it does not
// walk over the removed records that follow.
func (r *Reader) Selects(ctx context.Context, off record.Offset) (bool, error) {
	next, ok, err := r.nextWithout(ctx, off, func() *removal.Set { return nil })
	return ok && next == off, err
}

// nextWithout implements Next. removals returns the records to leave out.
func (r *Reader) nextWithout(ctx context.Context, from record.Offset, removals func() *removal.Set) (off record.Offset, ok bool, err error) {
	if err := r.latest.load(ctx, r.index, r.filter); err != nil {
		return 0, false, err
	}
	for {
		t, complete := r.index.newest()
		if t != nil {
			r.use(t)
			removed := removals()
			if off, ok, err = r.next(ctx, removed.Next(max(from, 0))); ok && removed.Has(off) {
				from = off + 1
				continue
			}
			if ok || err != nil && !errors.Is(err, errMoved) {
				return off, ok, err
			}
			if complete && err == nil {
				return 0, false, nil
			}
		}
		if err := r.index.advance(ctx); err != nil {
			return 0, false, err
		}
	}
}

// Missing reports that the log does not have the record off, which Next has returned. This happens after the log was
// repaired or cleaned. The records around it are indexed again.
func (r *Reader) Missing(ctx context.Context, off record.Offset) { r.index.forget(ctx, off) }

// Count returns the number of selected records at or after from and below the high watermark. It counts each damaged
// place as one record.
func (r *Reader) Count(ctx context.Context, from record.Offset) (int64, error) {
	for added := -1; ; {
		t, err := r.catchUp(ctx)
		if err != nil {
			return 0, err
		}
		r.use(t)
		n, err := r.count(ctx, from)
		switch {
		case errors.Is(err, errMoved):
		case n == 0 && err == nil && r.live.added != added && r.recent.next < r.index.part.ReadBound():
			added = r.live.added // a record that is not indexed yet may have replaced the last one
		default:
			return int64(n), err
		}
	}
}

// Newest returns the nth last selected record, or the oldest one if there are fewer. It returns the high watermark if
// there is none.
func (r *Reader) Newest(ctx context.Context, n int64) (record.Offset, error) {
	for {
		t, err := r.catchUp(ctx)
		if err != nil {
			return 0, err
		}
		r.use(t)
		off, err := r.newest(ctx, n)
		if !errors.Is(err, errMoved) {
			return off, err
		}
	}
}

func (r *Reader) newest(ctx context.Context, n int64) (record.Offset, error) {
	floor := r.index.floor()
	oldest, missing, err := r.newestLocal(ctx, max(r.index.start(), floor), n)
	if err != nil || r.index.floor() != floor {
		return 0, cmp.Or(err, errMoved)
	}
	return r.newestUploaded(ctx, floor, oldest, missing)
}

// newestLocal searches the records from start on. It also returns how many of the n are missing.
func (r *Reader) newestLocal(ctx context.Context, start record.Offset, n int64) (record.Offset, int64, error) {
	oldest := r.recent.next
	removed := r.index.part.Removed()
	for s, found := r.tail, r.recent.records; ; found = r.found {
		for _, at := range slices.Backward(found[place(found, start-s.base):]) {
			if off := s.base + record.Offset(at); !removed.Has(off) {
				if oldest, n = off, n-1; n <= 0 {
					return off, 0, nil
				}
			}
		}
		if s.base <= start {
			return oldest, n, nil
		}
		s = r.index.rangeOf(s.base - 1)
		if err := r.load(ctx, s); err != nil {
			return 0, 0, err
		}
	}
}

func (r *Reader) catchUp(ctx context.Context) (*tail, error) {
	if err := r.latest.load(ctx, r.index, r.filter); err != nil {
		return nil, err
	}
	return r.index.catchUp(ctx)
}

// use makes t the newest range, and adds its records that were read since the last call.
func (r *Reader) use(t *tail) {
	if !r.index.used.Load() {
		r.index.used.Store(true)
	}
	if t.id != r.id {
		if t.cuts != r.cuts {
			clear(r.counts)
			r.here, r.live = span{}, liveCount{}
			r.uploaded = uploadedSearch{}
		}
		start := r.index.start()
		maps.DeleteFunc(r.counts, func(base record.Offset, _ int) bool { return base+r.index.records <= start })
		r.tail, r.id, r.cuts = t.span, t.id, t.cuts
		r.recent, r.later, r.none = selection{}, -1, span{}
	}
	if t.read() != r.recent.next {
		old := len(r.recent.records)
		t.extend(&r.recent, r.filter)
		r.recent.records = r.recent.records[:old+len(r.latest.narrow(t.base, r.recent.records[old:]))]
	}
}

// next searches the records that are indexed.
func (r *Reader) next(ctx context.Context, from record.Offset) (record.Offset, bool, error) {
	from = max(from, r.index.start())
	floor := r.index.floor()
	if off, ok, err := r.nextUploaded(ctx, from, floor); ok || err != nil {
		return off, ok, err
	}
	off, ok, err := r.nextLocal(ctx, max(from, floor))
	if r.index.floor() != floor {
		return 0, false, errMoved
	}
	return off, ok, err
}

func (r *Reader) nextLocal(ctx context.Context, from record.Offset) (record.Offset, bool, error) {
	if from >= r.none.base && from < r.none.end {
		from = r.none.end
	}
	first := from
	for from < r.tail.base {
		s := r.index.rangeOf(from)
		if n, known := r.counts[s.base]; !known || n > 0 {
			if err := r.load(ctx, s); err != nil {
				return 0, false, err
			}
			if i := place(r.found, from-s.base); i < len(r.found) {
				return s.base + record.Offset(r.found[i]), true, nil
			}
		}
		from = s.end
	}
	if from > first {
		r.none = span{first, from}
	}
	if i := place(r.recent.records, from-r.tail.base); i < len(r.recent.records) {
		return r.tail.base + record.Offset(r.recent.records[i]), true, nil
	}
	return 0, false, nil
}

func (r *Reader) count(ctx context.Context, from record.Offset) (int, error) {
	from = max(from, r.index.start())
	floor := r.index.floor()
	local, err := r.countLocal(ctx, max(from, floor))
	switch {
	case r.index.floor() != floor:
		return 0, errMoved
	case err != nil || from >= floor:
		return local, err
	}
	uploaded, err := r.countUploaded(ctx, from, floor)
	return uploaded + local, err
}

func (r *Reader) countLocal(ctx context.Context, from record.Offset) (int, error) {
	if removed := r.index.part.Removed(); removed != nil {
		return r.countLive(ctx, removed, from)
	}
	if from >= r.tail.base {
		return len(r.recent.records) - place(r.recent.records, from-r.tail.base), nil
	}
	s := r.index.rangeOf(from)
	if err := r.load(ctx, s); err != nil {
		return 0, err
	}
	if r.later < 0 {
		later := 0
		for at := r.index.rangeOf(s.end); at.base < r.tail.base; at = r.index.rangeOf(at.end) {
			n, known := r.counts[at.base]
			if !known {
				found, err := r.search(ctx, at, nil)
				if err != nil {
					return 0, err
				}
				n = len(found)
			}
			later += n
		}
		r.later = later
	}
	return len(r.found) - place(r.found, from-s.base) + r.later + len(r.recent.records), nil
}

// countLive counts the selected records that are not removed.
func (r *Reader) countLive(ctx context.Context, removed *removal.Set, from record.Offset) (int, error) {
	c := &r.live
	if c.removed != removed || from < c.base || from > c.end+liveBehind {
		*c = liveCount{span: span{from, from}, removed: removed}
	}
	c.base = max(c.base, from-liveBehind)
	c.tally.Forget(c.base)
	for c.end < r.recent.next {
		s, found := r.index.rangeOf(c.end), r.recent.records
		switch {
		case s.base >= r.tail.base:
			s = span{r.tail.base, r.recent.next}
		case removed.Live(c.end, s.end) == 0:
			found = nil
		case s == r.here:
			found = r.found
		default:
			var err error
			if found, err = r.search(ctx, s, nil); err != nil {
				return 0, err
			}
		}
		for _, at := range found[place(found, c.end-s.base):] {
			c.tally.Add(s.base + record.Offset(at))
			c.added++
		}
		c.end = s.end
	}
	return int(c.tally.Count(removed, from)), nil
}

// place returns the index of the first record that is not below distance.
func place(records []uint32, distance record.Offset) int {
	i, _ := slices.BinarySearch(records, uint32(min(max(distance, 0), math.MaxUint32)))
	return i
}

// load finds the selected records of a complete range.
func (r *Reader) load(ctx context.Context, s span) error {
	if r.here == s {
		return nil
	}
	r.here, r.later = span{}, -1
	found, err := r.search(ctx, s, r.found[:0])
	if err == nil {
		r.here, r.found = s, found
	}
	return err
}

// search appends the selected records of a complete range to dst and remembers their number.
func (r *Reader) search(ctx context.Context, s span, dst []uint32) ([]uint32, error) {
	subjects := 0
	err := r.index.find(ctx, s, r.filter, func(_ []byte, records []uint32) {
		subjects++
		dst = append(dst, records...)
	})
	if err != nil {
		return nil, err
	}
	if subjects > 1 {
		slices.Sort(dst)
	}
	dst = r.latest.narrow(s.base, dst)
	r.counts[s.base] = len(dst)
	return dst, nil
}
