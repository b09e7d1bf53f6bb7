package groupreader

import (
	"context"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/subjectindex"
)

// Filter selects the records that a group gets.
type Filter struct {
	Text      string // empty: all records
	Patterns  []string
	IsChanged bool                   // the group has had another filter in this term
	latest    []*subjectindex.Latest // one index for each partition
	index     *subjectindex.Set
}

// NewFilter returns the filter of a group. Below the ends, it selects only the last record of each subject. With
// compacted, it always uses the index, which alone can count the records of such a topic.
func NewFilter(set *group.RecordSettings, ends []record.Offset, compacted bool, index *subjectindex.Set) Filter {
	f := Filter{Text: set.Filter, Patterns: set.Patterns(), index: index}
	if f.Text == "" && (len(ends) > 0 || compacted) {
		f.Text = ">"
		f.Patterns = []string{">"}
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

// evictedCountTime limits a count that needs the bucket. The next one continues it.
const evictedCountTime = 2 * time.Second

// Count returns the number of selected records from an offset on. With an error, it counts all records.
func (f *Filter) Count(ctx context.Context, log *commitlog.Partition, from record.Offset) (int64, error) {
	if f.Text == "" {
		return Pending(log, from), nil
	}
	if from < log.Tiering().EvictedBelow() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, evictedCountTime)
		defer cancel()
	}
	n, err := f.index.Of(log).Count(ctx, f.Patterns, f.latestOf(log, from), from)
	if err != nil {
		n = Pending(log, from)
	}
	return n, err
}

// CountSelected works like Filter.Count for a reader. After an error, 0 would make clients stop before the end.
func CountSelected(ctx context.Context, log *commitlog.Partition, selected *subjectindex.Reader, from record.Offset) (int64, error) {
	n, err := selected.Count(ctx, from)
	if err != nil {
		n = Pending(log, from)
	}
	return n, err
}

// First returns the offset of the first record that is neither deleted nor removed, or the high watermark.
func First(log *commitlog.Partition) record.Offset {
	start := log.Log().Stats().LogStart
	return max(start, min(log.Removed().Next(start), log.ReadBound()))
}

// Pending returns the number of records from an offset on.
func Pending(log *commitlog.Partition, from record.Offset) int64 {
	for {
		end := log.ReadBound()
		// A record that is replaced leaves the count when the high watermark passes its successor.
		if n := log.Removed().Live(from, end); n > 0 || end == log.ReadBound() {
			return n
		}
	}
}
