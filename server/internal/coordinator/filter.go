package coordinator

import (
	"context"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/subjectindex"
)

// filter selects the records that a group gets.
type filter struct {
	text     string // empty: all records
	patterns []string
	latest   []*subjectindex.Latest // by partition, see apiConsumer.ends
	index    *subjectindex.Set
}

func newFilter(set *group.RecordSettings, ends []record.Offset, index *subjectindex.Set) filter {
	f := filter{text: set.Filter, patterns: set.Patterns(), index: index}
	if f.text == "" && len(ends) > 0 {
		f.text, f.patterns = ">", []string{">"}
	}
	for _, end := range ends {
		f.latest = append(f.latest, subjectindex.NewLatest(end))
	}
	return f
}

// latestOf returns nil if a partition's records are selected by their subjects alone, from an offset on.
func (f *filter) latestOf(log *commitlog.Partition, from record.Offset) *subjectindex.Latest {
	if id := int(log.Name.ID); id < len(f.latest) && from < f.latest[id].End() {
		return f.latest[id]
	}
	return nil
}

// reader returns a reader for the selected records from an offset on. The filter must have patterns.
func (f *filter) reader(log *commitlog.Partition, from record.Offset) *subjectindex.Reader {
	return f.index.Of(log).NewLatestReader(f.patterns, f.latestOf(log, from))
}

// count returns the number of selected records from an offset on.
func (f *filter) count(ctx context.Context, log *commitlog.Partition, from record.Offset) (int64, error) {
	if f.text == "" {
		return countRecords(log, from, log.HighWatermark()), nil
	}
	return f.index.Of(log).Count(ctx, f.patterns, f.latestOf(log, from), from)
}

// countRecords returns the number of records in [from, end).
func countRecords(_ *commitlog.Partition, from, end record.Offset) int64 {
	return int64(max(end-from, 0))
}
