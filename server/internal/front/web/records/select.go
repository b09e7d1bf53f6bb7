package records

import (
	"bytes"
	"context"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/payload/schema"
	"github.com/trunkline-mq/trunkline/internal/payload/where"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

// selector reads records, decodes them as far as its query needs, and applies the query's conditions.
type selector struct {
	Query
	log       *Log
	filter    where.Filter
	hints     []*errcode.Error
	undecoded Undecoded

	current    Record // refers to the cursor's memory
	isSelected bool   // current meets the conditions
}

func (l *Log) newSelector(q Query) (*selector, *errcode.Error) {
	filter, err := where.Parse(q.Where)
	if err != nil {
		return nil, errcode.New(errcode.BadArgs, errcode.Clean(err.Error()), where.Hint)
	}
	if q.Decode && l.Schemas == nil {
		return nil, errNoRegistry
	}
	return &selector{Query: q, log: l, filter: filter, hints: asWarnings(filter.Hints())}, nil
}

func asWarnings(hints []string) (all []*errcode.Error) {
	for _, hint := range hints {
		all = append(all, errcode.New(errcode.BadArgs, errcode.Clean(hint), where.Hint))
	}
	return all
}

// next sets current and isSelected. It returns false if there is no record below end.
func (s *selector) next(ctx context.Context, cur *handle.Cursor, end record.Offset) (ok bool, err error) {
	r := &s.current
	*r = Record{Topic: cur.Partition().Name.Topic, Partition: cur.Partition().Name.ID, Record: record.Record{Headers: r.Headers}}
	r.Offset, ok, err = cur.Process(ctx, end, &r.Record, func(reserve func(int) error) {
		r.DecodedKey = Decoded{} // the work may be repeated
		if s.Decode || s.filter.ReadsValue() {
			r.DecodedValue = s.log.Schemas.Show(ctx, schema.ValueOf(r), reserve)
		}
		if s.filter.ReadsKey() {
			s.log.decodeKey(ctx, r, reserve)
		}
		s.isSelected = s.filter.Matches(r)
		if s.Decode && s.isSelected && !s.filter.ReadsKey() {
			s.log.decodeKey(ctx, r, reserve)
		}
	})
	if err != nil || !ok {
		r.Record = record.Record{} // the cursor's memory may no longer be reserved
		return false, err
	}
	reason := s.unsearched(r)
	if reason == nil && !s.isSelected && s.filter.MalformedPart(r) != "" {
		reason = where.ErrMalformed
	}
	if !s.Decode {
		r.DecodedKey, r.DecodedValue = Decoded{}, Decoded{}
	}
	s.isSelected = s.isSelected && s.selects(r)
	if reason != nil && !s.isSelected {
		s.undecoded.Add(Undecoded{1, reason})
	}
	return true, nil
}

// unsearched returns the error of a part that the search needs, or nil.
func (s *selector) unsearched(r *Record) error {
	key := r.DecodedKey
	// Many binary keys only seem to have a schema, so their errors count only if the search asks for a decoded key.
	seeksDecodedKey := s.filter.ReadsKey() || s.Key != nil && !bytes.HasPrefix(s.Key, []byte{0})
	switch {
	case schema.IsOutage(key.Err):
		return key.Err
	case r.DecodedValue.Err != nil && (s.filter.ReadsValue() || s.Text != ""):
		return r.DecodedValue.Err
	case seeksDecodedKey || key.InHeader && s.Text != "":
		return key.Err
	}
	return nil
}

func (q *Query) selects(r *Record) bool {
	if q.Selects != nil {
		return q.Selects(r)
	}
	isKey := func(key []byte) bool { return key != nil && bytes.Equal(key, q.Key) }
	if q.Key != nil && !isKey(r.Key) && !isKey(r.DecodedKey.JSON) {
		return false
	}
	text := []byte(q.Text)
	return HasPart(r, func(part []byte) bool { return bytes.Contains(part, text) })
}

// HasPart reports whether the value, the key, their decoded forms or the value of a header match.
func HasPart(r *Record, matches func([]byte) bool) bool {
	return matches(r.Value) || matches(r.Key) || matches(r.DecodedValue.JSON) || matches(r.DecodedKey.JSON) ||
		slices.ContainsFunc(r.Headers, func(h record.Header) bool { return matches(h.Value) })
}
