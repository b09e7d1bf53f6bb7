package tier

import (
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/subjectlist"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
)

func TestSubjectsListsCommittedRecordsOfEachObject(t *testing.T) {
	for name, row := range map[string]struct {
		isIndexed bool
		prepare   step
		want      string
	}{
		"stored index":         {true, unchanged, "[t@0 t@3 t@4 t@5]"},
		"damaged index":        {true, func(f *fixture) { o := f.stored().Objects[1]; f.corrupt(1, o.Bytes+o.TrailerBytes) }, "[t@0 t@3 t@4 t@5]"},
		"renamed topic":        {true, func(f *fixture) { f.log.name.Topic = "u" }, "[u@0 u@3 u@4 u@5]"},
		"subjects added later": {false, func(f *fixture) { f.hasSubjects = true }, "[t@0 t@3 t@4 t@5]"},
		"no subjects":          {false, unchanged, "[t@0 t@3 t@4 t@5]"},
	} {
		runRow(t, name, func(f *fixture) {
			f.hasSubjects = row.isIndexed
			f.abort(1, 3)
			f.evictBelow(6)
			equal(f, "has an index", f.stored().Objects[0].IndexBytes > 0, row.isIndexed)
			row.prepare(f)
			var got []string
			for _, off := range []record.Offset{0, 3, 4} {
				s, err := f.log.Subjects(f.Context(), off, 1)
				f.must(err)
				equal(f, "offsets of the index", s.Next-s.Base, 2)
				f.must(s.List.Find(subjectlist.NewFilter([]string{">"}), func(subject []byte, records []uint32) {
					for _, distance := range records {
						got = append(got, fmt.Sprintf("%s@%d", subject, s.Base+record.Offset(distance)))
					}
				}))
			}
			equal(f, "records", got, row.want)
		})
	}
}

func TestIndexSpanDividesOnlyObjectsWithoutIndex(t *testing.T) {
	for name, row := range map[string]struct {
		indexBytes int64
		off        record.Offset
		want       span
	}{
		"with an index":         {1, 5, span{5, partOffsets + 9}},
		"end of the first part": {0, partOffsets + 4, span{5, partOffsets + 5}},
		"last part":             {0, partOffsets + 5, span{partOffsets + 5, partOffsets + 9}},
	} {
		equal(t, name, indexSpan(&manifest.Object{Base: 5, Next: partOffsets + 9, IndexBytes: row.indexBytes}, row.off), row.want)
	}
}
