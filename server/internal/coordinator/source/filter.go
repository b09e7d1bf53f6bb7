package source

import (
	"context"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/subjectindex"
)

// Filter selects the records that a group gets.
type Filter struct {
	Text     string // empty: all records
	Patterns []string
	latest   []*subjectindex.Latest // by partition
	index    *subjectindex.Set
}

// NewFilter returns the filter of a group. Below the ends, it selects only the last record of each subject.
func NewFilter(set *group.RecordSettings, ends []record.Offset, index *subjectindex.Set) Filter {
	f := Filter{Text: set.Filter, Patterns: set.Patterns(), index: index}
	if f.Text == "" && len(ends) > 0 {
		f.Text, f.Patterns = ">", []string{">"}
	}
	for _, end := range ends {
		f.latest = append(f.latest, subjectindex.NewLatest(end))
	}
	return f
}

// latestOf returns nil if a partition's records are selected by their subjects alone, from an offset on.
func (f *Filter) latestOf(log *commitlog.Partition, from record.Offset) *subjectindex.Latest {
	if id := int(log.Name.ID); id < len(f.latest) && from < f.latest[id].End() {
		return f.latest[id]
	}
	return nil
}

// Reader returns a reader for the selected records from an offset on. The filter must have patterns.
func (f *Filter) Reader(log *commitlog.Partition, from record.Offset) *subjectindex.Reader {
	return f.index.Of(log).NewLatestReader(f.Patterns, f.latestOf(log, from))
}

// Count returns the number of selected records from an offset on.
func (f *Filter) Count(ctx context.Context, log *commitlog.Partition, from record.Offset) (int64, error) {
	if f.Text == "" {
		return Count(log, from, log.HighWatermark()), nil
	}
	return f.index.Of(log).Count(ctx, f.Patterns, f.latestOf(log, from), from)
}

// Count returns the number of records in [from, end).
func Count(_ *commitlog.Partition, from, end record.Offset) int64 {
	return int64(max(end-from, 0))
}
