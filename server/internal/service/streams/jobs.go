package streams

import (
	"cmp"
	"context"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/roster"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
	"github.com/trunkline-mq/trunkline/server/internal/log/subjectindex"
)

// jobs finds the open records in a partition of a workqueue or interest stream. A record is open while a group that
// selects it has not acknowledged it. A work queue also keeps the records that no group selects. Each search begins at
// its own offset and only ascends.
type jobs struct {
	extent
	truncations uint64 // of the log, before the groups were read
	groups      *roster.Readers
	removed     *removal.Set // nil: no record has left the middle of the log
	exact       bool         // bytes are counted and limited as in JetStream
	inMemory    bool         // the stream has that storage type, with which JetStream counts other bytes
	readers     []reader
	// selected finds the records that some group selects. It is nil unless the others exist and are open.
	selected *subjectindex.Reader
}

// reader is a group that reads the partition.
type reader struct {
	done   group.Ranges
	open   []record.Offset      // also if the filter no longer selects them
	filter *subjectindex.Reader // nil: the group selects all records
}

// size is an amount of records. As a limit, -1 means none.
type size struct{ messages, bytes int64 }

// openJobs returns the jobs as they are now. The extent must be older, so that all its records existed at one time.
// With subjects, the result is valid only for the records that match one of these patterns. The caller must release it.
func (s *Service) openJobs(ctx context.Context, t *broker.Topic, p extent, subjects ...string) (*jobs, error) {
	truncations := p.log.Truncations()
	groups, fault := s.role.opt.Groups.Readers(ctx, t, p.log.Name.ID, subjects...)
	if fault != nil {
		return nil, errNotReady
	}
	readings := groups.All
	j := &jobs{extent: p, truncations: truncations, groups: groups, removed: p.log.Removed()}
	work := t.Set.Stream.Config.Retention == retentionWork
	var patterns []string
	for _, r := range readings {
		one := reader{done: r.Done, open: r.Open}
		if r.Patterns != nil {
			one.filter = s.index.Of(p.log).Borrow(r.Patterns, nil)
		}
		j.readers, patterns, work = append(j.readers, one), append(patterns, r.Patterns...), work && r.Patterns != nil
	}
	switch {
	case work && len(readings) == 0:
		j.readers = []reader{{}}
	case work:
		j.selected = s.index.Of(p.log).Borrow(patterns, nil)
	}
	return j, nil
}

// release ends the use of j and of its searches.
func (j *jobs) release() {
	j.selected.Release()
	for _, r := range j.readers {
		r.filter.Release()
	}
}

// next returns the first record in [from, end) that the group selects and has not acknowledged, or else end.
func (r *reader) next(ctx context.Context, removed *removal.Set, from, end record.Offset) (record.Offset, error) {
	if i, _ := slices.BinarySearch(r.open, from); i < len(r.open) {
		end = min(end, r.open[i])
	}
	for from = removed.Next(from); from < end; from = removed.Next(from) {
		i, _ := slices.BinarySearchFunc(r.done, from, func(one group.Range, off record.Offset) int { return cmp.Compare(one.To, off+1) })
		if i < len(r.done) && r.done[i].From <= from {
			from = r.done[i].To
			continue
		}
		if r.filter == nil {
			return from, nil
		}
		off, ok, err := r.filter.Next(ctx, from)
		switch {
		case !ok:
			return end, err
		case off == from:
			return from, nil
		}
		from = off
	}
	return end, nil
}

// search is a cursor.Filter for the open records.
type search struct {
	*jobs
	ahead []record.Offset // the next record of each reader, as far as it was searched
}

func (j *jobs) search() search { return search{j, slices.Repeat([]record.Offset{-1}, len(j.readers))} }

// Next implements cursor.Filter.
func (s search) Next(ctx context.Context, from record.Offset) (first record.Offset, ok bool, err error) {
	first = s.end
	for i := range s.readers {
		if s.ahead[i] < from {
			if s.ahead[i], err = s.readers[i].next(ctx, s.removed, from, s.end); err != nil {
				return 0, false, err
			}
		}
		first = min(first, s.ahead[i])
	}
	for from = s.removed.Next(from); s.selected != nil && from < first; from = s.removed.Next(from + 1) {
		if isSelected, err := s.selected.Selects(ctx, from); !isSelected {
			return from, err == nil, err
		}
	}
	return first, first < s.end, nil
}

// Missing implements cursor.Filter. Offsets without a record are not open.
func (search) Missing(context.Context, record.Offset) {}

// Newest implements cursor.Filter. It is not used.
func (s search) Newest(context.Context, int64) (record.Offset, error) { return s.end, nil }

// each calls visit for the open records from an offset on, until it returns false. Only with read does it read the
// records, and pass their bytes.
func (j *jobs) each(ctx context.Context, from record.Offset, read bool, visit func(off record.Offset, bytes int64) bool) error {
	open, cur := j.search(), cursor.New(j.log, from)
	defer cur.Release()
	cur.Meter()
	cur.Select(open)
	var r record.Record
	for ok := true; ; from++ {
		var err error
		if read {
			from, ok, err = cur.Record(ctx, j.end, &r)
		} else {
			from, ok, err = open.Next(ctx, from)
		}
		if err != nil || !ok || !visit(from, j.sizeOf(&r)) {
			return err
		}
	}
}

func (j *jobs) sizeOf(r *record.Record) int64 {
	if j.exact {
		m := jetstream.ReadStored(r, []byte(j.log.Name.Topic), jetstream.Allowed{})
		return int64(m.Size(j.inMemory))
	}
	bytes := len(r.Value)
	for _, h := range r.Headers {
		bytes += len(h.Key) + len(h.Value)
	}
	return int64(bytes)
}

// first returns the first open record, or the end. All earlier records are finished.
func (j *jobs) first(ctx context.Context) (record.Offset, error) {
	first := j.end
	// No group selects an offset without a record, so it looks open until it is read. An exact stream removes such offsets.
	read := j.selected != nil && (!j.log.HasRemovals() || j.log.MayHaveGaps(j.start))
	err := j.each(ctx, j.start, read, func(off record.Offset, _ int64) bool { first = off; return false })
	return first, err
}

// evictionsMax limits the records that evict holds in memory. To evict more, it measures the remaining records again.
const evictionsMax = 1 << 18

// evict returns the offset after the oldest open records that exceed a limit, or 0 if there are none. It counts the
// records from an offset on. Unless the stream is exact, at least the permitted bytes remain.
func (j *jobs) evict(ctx context.Context, from record.Offset, most size) (to record.Offset, _ error) {
	read := most.bytes >= 0 && j.bytes > most.bytes
	if !read && (most.messages < 0 || j.removed.Live(from, j.end) <= most.messages) {
		return 0, nil
	}
	for {
		open, oldest, err := j.measure(ctx, max(from, to), read)
		if err != nil {
			return 0, err
		}
		for _, one := range oldest {
			rest := size{open.messages - 1, open.bytes - one.bytes}
			tooMany := most.messages >= 0 && open.messages > most.messages
			tooLarge := j.exact && open.bytes > most.bytes
			restFillsLimit := rest.messages > 0 && rest.bytes >= most.bytes
			exceedsBytes := read && (tooLarge || restFillsLimit)
			if !tooMany && !exceedsBytes {
				return to, nil
			}
			open = rest
			to = one.offset + 1
		}
		if len(oldest) < evictionsMax {
			return to, nil
		}
	}
}

// measuredJob is an open record.
type measuredJob struct {
	offset record.Offset
	bytes  int64
}

// measure counts the open records from an offset on, and with read also their bytes. It also returns the oldest records
// that it counted. Reading them again instead would find newer records if a concurrent check or purge had trimmed the log.
func (j *jobs) measure(ctx context.Context, from record.Offset, read bool) (open size, oldest []measuredJob, err error) {
	err = j.each(ctx, from, read, func(off record.Offset, bytes int64) bool {
		open = size{open.messages + 1, open.bytes + bytes}
		if len(oldest) < evictionsMax {
			oldest = append(oldest, measuredJob{off, bytes})
		}
		return true
	})
	return open, oldest, err
}
