package subjectindex

import (
	"context"
	"errors"
	"hash/maphash"
	"slices"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/subjectlist"
)

// Latest narrows a selection: below an offset, only the last record of each subject is left. The first Reader finds
// these records for all others, which must have the same patterns. It is safe for concurrent use.
type Latest struct {
	end   record.Offset
	limit int                             // 0: none
	found atomic.Pointer[[]record.Offset] // ascending; nil: not known yet
}

// NewLatest returns a Latest for the records below end.
func NewLatest(end record.Offset) *Latest { return &Latest{end: end} }

// NewLimitedLatest works like NewLatest, but stops its search once it has found more than limit records.
func NewLimitedLatest(end record.Offset, limit int) *Latest { return &Latest{end: end, limit: limit} }

// End returns the offset from which on all records are left.
func (l *Latest) End() record.Offset { return l.end }

// load finds the last records, unless they are known. It does nothing for nil.
func (l *Latest) load(ctx context.Context, x *Index, f subjectlist.Filter) error {
	for l != nil && l.found.Load() == nil {
		var found []record.Offset
		seen := make(map[[2]uint64]struct{}) // hashes, because a million strings would keep the garbage collector busy
		seeds := [2]maphash.Seed{maphash.MakeSeed(), maphash.MakeSeed()}
		err := x.each(ctx, f, x.part.Removed(), func(s span, subject []byte, records []uint32) bool {
			records = records[:place(records, l.end-s.base)]
			if len(subject) == 0 { // damaged
				for _, r := range records {
					found = append(found, s.base+record.Offset(r))
				}
			} else if known := len(seen); len(records) > 0 {
				if seen[[2]uint64{maphash.Bytes(seeds[0], subject), maphash.Bytes(seeds[1], subject)}] = struct{}{}; len(seen) > known {
					found = append(found, s.base+record.Offset(records[len(records)-1]))
				}
			}
			isFull := l.limit > 0 && len(found) > l.limit
			return !isFull && (len(seen) < len(f) || f.IsWild())
		})
		if err == nil {
			slices.Sort(found)
			l.found.CompareAndSwap(nil, &found)
		} else if !errors.Is(err, errMoved) {
			return err
		}
	}
	return nil
}

// narrow removes the other records from ascending distances to base. It does nothing for nil.
func (l *Latest) narrow(base record.Offset, records []uint32) []uint32 {
	if l == nil || base >= l.end {
		return records
	}
	found := *l.found.Load()
	i, _ := slices.BinarySearch(found, base)
	return slices.DeleteFunc(records, func(r uint32) bool {
		off := base + record.Offset(r)
		for i < len(found) && found[i] < off {
			i++
		}
		return off < l.end && (i == len(found) || found[i] != off)
	})
}
