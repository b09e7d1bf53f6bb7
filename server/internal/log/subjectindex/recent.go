package subjectindex

import (
	"context"
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/subjectlist"
)

// Recent returns the subjects of the records from an offset up to next, which has reached the high watermark. Each appears
// once. It returns false unless the newest range has all these records, and can name their subjects.
func (x *Index) Recent(ctx context.Context, from record.Offset) (subjects []string, next record.Offset, ok bool) {
	t, err := x.catchUp(ctx)
	if err != nil {
		return nil, 0, false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if from < max(t.base, x.floor()) || from > t.read() {
		return nil, 0, false
	}
	for _, n := range t.subjectsFromLocked(int32(min(int(from-t.base), len(t.records)))) {
		subjects = append(subjects, t.subjects[n].name)
	}
	return subjects, t.read(), !slices.Contains(subjects, subjectlist.Damaged)
}
