package subjectindex

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
	"github.com/trunkline-mq/trunkline/server/internal/log/subjectlist"
)

// Count works like Reader.Count, with a borrowed Reader.
func (x *Index) Count(ctx context.Context, patterns []string, latest *Latest, from record.Offset) (int64, error) {
	r := x.Borrow(patterns, latest)
	defer r.Release()
	return r.Count(ctx, from)
}

// Subjects returns the number of stored records of each subject that matches a pattern. If there are more than limit
// subjects, it returns limit of them.
func (x *Index) Subjects(ctx context.Context, pattern string, limit int) (map[string]int64, error) {
	f := subjectlist.NewFilter([]string{pattern})
	for {
		counts := make(map[string]*int64) // pointers, because each assignment to the map would allocate its key
		start := x.start()
		err := x.each(ctx, f, x.part.Removed(), func(s span, subject []byte, records []uint32) bool {
			n := int64(len(records) - place(records, start-s.base))
			if len(subject) == 0 || n == 0 {
				return true
			}
			switch count := counts[string(subject)]; {
			case count != nil:
				*count += n
			case len(counts) < limit:
				counts[string(subject)] = new(n)
			}
			return true
		})
		if errors.Is(err, errMoved) {
			continue
		}
		all := make(map[string]int64, len(counts))
		for subject, count := range counts {
			all[subject] = *count
		}
		return all, err
	}
}

// EachSubject calls visit at least once for each subject that f selects and that has a record, and perhaps for
// some that had one. The highest offset is that of its newest record, which may be removed. visit must not block.
func (x *Index) EachSubject(ctx context.Context, f subjectlist.Filter, visit func(subject []byte, at record.Offset)) error {
	for {
		// Removed records count, because their replacements may not be indexed yet.
		err := x.each(ctx, f, nil, func(s span, subject []byte, records []uint32) bool {
			visit(subject, s.base+record.Offset(records[len(records)-1]))
			return true
		})
		if !errors.Is(err, errMoved) {
			return err
		}
	}
}

// Last returns the newest record whose subject matches a pattern, and false if there is none.
func (x *Index) Last(ctx context.Context, pattern string) (record.Offset, bool, error) {
	f, removed := subjectlist.NewFilter([]string{pattern}), x.part.Removed()
	t, err := x.catchUp(ctx)
	if err != nil {
		return 0, false, err
	}
	x.used.Store(true)
	if off := t.newest(f); off >= x.indexedStart() && !removed.Has(off) { // the usual case needs no list of records
		return off, true, nil
	}
	for before := record.Offset(-1); ; {
		off, newest := record.Offset(-1), record.Offset(-1) // newest may be removed
		err := x.each(ctx, f, nil, func(s span, subject []byte, records []uint32) bool {
			for i := len(records) - 1; i >= 0 && len(subject) > 0 && s.base+record.Offset(records[i]) > off; i-- {
				at := s.base + record.Offset(records[i])
				if newest = max(newest, at); !removed.Has(at) {
					off = at
				}
			}
			return off < 0
		})
		switch {
		case errors.Is(err, errMoved):
		case err == nil && newest != off && newest != before: // a record that was not indexed yet may have replaced it
			before = newest
		default:
			return max(off, 0), err == nil && off >= x.start(), err
		}
	}
}

// LastBelow returns the newest record below end that has a subject and is not removed, or -1.
func (x *Index) LastBelow(ctx context.Context, subject []byte, end record.Offset) (record.Offset, error) {
	f := subjectlist.NewFilter([]string{string(subject)})
	for {
		last := record.Offset(-1)
		err := x.each(ctx, f, nil, func(s span, found []byte, records []uint32) bool {
			for i := place(records, end-s.base) - 1; i >= 0 && last < 0 && bytes.Equal(found, subject); i-- {
				if off := s.base + record.Offset(records[i]); !x.part.Removed().Has(off) {
					last = off
				}
			}
			return last < 0
		})
		switch {
		case errors.Is(err, errMoved):
		case last < x.start():
			return -1, err
		default:
			return last, err
		}
	}
}

// rangeVisitor receives a subject and its records in a range, like a subjectlist.Visitor.
type rangeVisitor func(s span, subject []byte, records []uint32) (more bool)

// each calls visit for the selected subjects of each range, from the newest to the oldest one, and ends after a range
// in which visit has returned false. It leaves out the records in removed.
func (x *Index) each(ctx context.Context, f subjectlist.Filter, removed *removal.Set, visit rangeVisitor) error {
	return x.eachFrom(ctx, f, 0, removed, visit)
}

// eachFrom works like each, but may leave out the records below an offset.
func (x *Index) eachFrom(ctx context.Context, f subjectlist.Filter, from record.Offset, removed *removal.Set, visit rangeVisitor) error {
	t, err := x.catchUp(ctx)
	if err != nil {
		return err
	}
	x.used.Store(true)
	more := true
	floor := x.floor()
	in := func(s span) subjectlist.Visitor {
		return func(subject []byte, records []uint32) {
			records = records[place(records, floor-s.base):]
			if s.base < removed.End() {
				records = slices.DeleteFunc(records, func(at uint32) bool { return removed.Has(s.base + record.Offset(at)) })
			}
			more = (len(records) == 0 || visit(s, subject, records)) && more
		}
	}
	t.find(f, from, in(t.span))
	for s := t.span; more && s.base > max(x.start(), floor, from); {
		if s = x.rangeOf(s.base - 1); x.part.Removed().Live(s.base, s.end) == 0 {
			continue
		}
		if err := x.find(ctx, s, f, in(s)); err != nil {
			return err
		}
	}
	switch {
	case x.floor() != floor:
		return errMoved
	case !more || from >= floor:
		return nil
	}
	return x.eachUploaded(ctx, f, floor, visit)
}
