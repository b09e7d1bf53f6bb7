package subjectindex

import (
	"context"
	"maps"
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/subjectlist"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
)

// This file searches the records below the floor, in the indexes of the objects in the bucket.

// uploaded returns the index of the object with an offset, or errMoved if that was deleted.
func (x *Index) uploaded(ctx context.Context, off record.Offset, f subjectlist.Filter, ahead int) (tier.Subjects, error) {
	found, err := x.part.Tiering().UploadedSubjects(ctx, x.part, off, f, ahead)
	if err != nil && off < x.start() {
		err = errMoved
	}
	return found, err
}

// eachUploaded continues Index.each below end.
func (x *Index) eachUploaded(ctx context.Context, f subjectlist.Filter, end record.Offset, visit rangeVisitor) error {
	more := true
	for ahead := 0; more && end > x.start(); ahead-- {
		found, err := x.uploaded(tier.WithPatience(ctx, 0), end-1, f, ahead) // a retry would begin again
		if err != nil {
			return err
		}
		err = found.List.Find(f, func(subject []byte, records []uint32) {
			records = records[:place(records, end-found.Base)]
			if len(records) > 0 && !visit(span{found.Base, end}, subject, records) {
				more = false
			}
		})
		if err != nil {
			return err
		}
		end = found.Base
	}
	return nil
}

// objectSelection has the selected records of one object.
type objectSelection struct {
	span
	records []uint32 // ascending distances from base
}

// within returns the records in [from, end).
func (s *objectSelection) within(from, end record.Offset) []uint32 {
	return s.records[place(s.records, from-s.base):place(s.records, end-s.base)]
}

// counted is the number of selected records in a span.
type counted struct {
	span
	records int
}

// uploadedSearch is what a Reader remembers of objects. These never change.
type uploadedSearch struct {
	here   objectSelection
	none   span                      // offsets without selected records
	counts map[record.Offset]counted // of objects or their parts, by base
	later  counted                   // the sum of counts from the end of here on
}

func (r *Reader) searchObject(ctx context.Context, off record.Offset, ahead int) (objectSelection, error) {
	found, err := r.index.uploaded(ctx, off, r.filter, ahead)
	if err != nil {
		return objectSelection{}, err
	}
	var all []uint32
	err = found.List.Find(r.filter, func(_ []byte, records []uint32) { all = append(all, records...) })
	slices.Sort(all)
	return objectSelection{span{found.Base, found.Next}, r.latest.narrow(found.Base, all)}, err
}

// loadObject makes the object with an offset the present one.
func (r *Reader) loadObject(ctx context.Context, off record.Offset, ahead int) error {
	if r.uploaded.here.contains(off) {
		return nil
	}
	found, err := r.searchObject(ctx, off, ahead)
	if err == nil {
		r.uploaded.here = found
	}
	return err
}

// nextUploaded returns the first selected record in [from, end).
func (r *Reader) nextUploaded(ctx context.Context, from, end record.Offset) (record.Offset, bool, error) {
	u := &r.uploaded
	if !u.none.contains(from) {
		u.none = span{from, from}
	}
	for ahead := 0; u.none.end < end; ahead++ {
		if err := r.loadObject(ctx, u.none.end, ahead); err != nil {
			return 0, false, err
		}
		if found := u.here.within(u.none.end, end); len(found) > 0 {
			return u.here.base + record.Offset(found[0]), true, nil
		}
		u.none.end = min(u.here.end, end)
	}
	return 0, false, nil
}

// countUploaded counts the selected records from an offset up to the floor.
func (r *Reader) countUploaded(ctx context.Context, from, floor record.Offset) (int, error) {
	u := &r.uploaded
	if !u.here.contains(from) {
		if err := r.loadObject(tier.WithPatience(ctx, 0), from, 0); err != nil {
			return 0, err
		}
	}
	if u.later.base != u.here.end {
		u.later = counted{span: span{u.here.end, u.here.end}}
		start := r.index.start()
		maps.DeleteFunc(u.counts, func(base record.Offset, _ counted) bool { return base < start })
	}
	for ahead := 1; u.later.end < floor; ahead++ {
		at := u.later.end
		part, known := u.counts[at]
		if !known {
			found, err := r.searchObject(tier.WithPatience(ctx, 0), at, ahead)
			if err != nil {
				return 0, err
			}
			part = counted{span{at, min(found.end, floor)}, len(found.within(at, floor))}
			if u.counts == nil {
				u.counts = make(map[record.Offset]counted)
			}
			u.counts[at] = part
		}
		u.later.end = part.end
		u.later.records += part.records
	}
	return len(u.here.within(from, floor)) + u.later.records, nil
}

// newestUploaded continues Reader.newest below end, for n more records. oldest is the result so far.
func (r *Reader) newestUploaded(ctx context.Context, end, oldest record.Offset, n int64) (record.Offset, error) {
	here := &r.uploaded.here
	start := r.index.start()
	for ahead := 0; n > 0 && end > start; ahead-- {
		if err := r.loadObject(ctx, end-1, ahead); err != nil {
			return 0, err
		}
		if found := here.within(start, end); len(found) > 0 {
			oldest = here.base + record.Offset(found[max(int64(len(found))-n, 0)])
			n -= int64(len(found))
		}
		end = here.base
	}
	return oldest, nil
}
