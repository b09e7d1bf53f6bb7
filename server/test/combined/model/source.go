package model

import "fmt"

// Source has the events that excuse a stream with this topic as its source.
type Source struct {
	MayMiss   bool // it has reported deleted records, or the topic removes records without such a report
	IsRewound bool // it has reported lost records, which an import stores again
}

// ReadSourced checks the records of a stream that has had this topic as its source since the topic was created. Their
// offsets are those in the topic. It returns the ids of the records that the stream lacks.
func (t *Topic) ReadSourced(records []Record, s Source) (missing []int) {
	seen := map[*entry]bool{}
	newest := int64(NoOffset)
	for _, r := range records {
		e := t.identify(r)
		if e == nil {
			continue
		}
		switch {
		case e.imported && s.IsRewound:
		case seen[e]:
			t.report(e, Duplicated, "was copied twice by a source")
		case e.former || !e.hasOffset():
		case r.Offset != e.Offset:
			t.report(e, Changed, fmt.Sprintf("was copied from offset %d", r.Offset))
		case r.Offset < newest:
			t.report(e, Reordered, fmt.Sprintf("was copied after offset %d", newest))
		default:
			newest = r.Offset
		}
		seen[e] = true
	}
	for _, e := range t.entries {
		needsGap := e.Outcome == Acked && e.presence != required && !e.former && !e.restored && !e.reported
		if !seen[e] && (e.isRequired() || needsGap && !s.MayMiss) {
			missing = append(missing, e.ID)
		}
	}
	return missing
}
