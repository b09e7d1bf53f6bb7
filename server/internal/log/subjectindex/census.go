package subjectindex

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
	"github.com/trunkline-mq/trunkline/server/internal/log/subjectlist"
)

// census has the subjects of a topic that have a live record, which is one that is neither trimmed nor removed. A request
// brings it up to date, with work that follows the new and the deleted records. The index of the first partition holds it.
type census struct {
	indexes []*Index     // one for each partition; immutable
	idle    atomic.Int32 // sweeps since the last request

	updateMu chan struct{} // a lock whose holder uses the fields below, and may read the logs
	parts    []partitionCensus
	shared   map[string]int32 // number of partitions that have each subject; nil with one partition
}

// partitionCensus has the subjects of one partition.
type partitionCensus struct {
	index     *Index
	shared    map[string]int32         // see census
	subjects  map[string]liveRecords   // nil: the partition must be counted from its start
	witnesses map[record.Offset]string // subjects by their witness

	// These fields are the state of the partition at the last update.
	span     // from the start of the log to the end of the indexed records
	cuts     uint64
	removed  *removal.Set
	position removal.Position
}

// liveRecords locates the live records of a subject.
type liveRecords struct {
	name           string        // the key in both maps, which share its bytes
	oldest, newest record.Offset // inclusive bounds, which may be deleted themselves
	witness        record.Offset // any live record; the subject is checked again only when that record is deleted
}

// CountSubjects returns the number of subjects that have a stored record in the partitions of a topic. There must be at
// least one partition. With an error, it returns the partition that could not be counted.
func (s *Set) CountSubjects(ctx context.Context, partitions []*commitlog.Partition) (n int, failed *commitlog.Partition, _ error) {
	c := s.censusOf(partitions)
	c.idle.Store(0)
	select {
	case c.updateMu <- struct{}{}:
	case <-ctx.Done():
		return 0, partitions[0], context.Cause(ctx)
	}
	defer func() { <-c.updateMu }()
	for i := range c.parts {
		if err := c.parts[i].update(ctx); err != nil {
			return 0, partitions[i], err
		}
	}
	if c.shared == nil {
		return len(c.parts[0].subjects), nil, nil
	}
	return len(c.shared), nil, nil
}

// censusOf returns the census of exactly these partitions, which may be new.
func (s *Set) censusOf(partitions []*commitlog.Partition) *census {
	holder := &s.Of(partitions[0]).census
	c := holder.Load()
	if c != nil && slices.EqualFunc(c.indexes, partitions, func(x *Index, p *commitlog.Partition) bool { return x == s.Of(p) }) {
		return c
	}
	c = &census{updateMu: make(chan struct{}, 1)}
	if len(partitions) > 1 {
		c.shared = make(map[string]int32)
	}
	for _, p := range partitions {
		x := s.Of(p)
		c.indexes = append(c.indexes, x)
		c.parts = append(c.parts, partitionCensus{index: x, shared: c.shared})
	}
	holder.Store(c)
	return c
}

// update applies the changes of the partition. After an error, the next call counts from the start.
func (c *partitionCensus) update(ctx context.Context) error {
	for {
		err := c.applyChanges(ctx)
		if err != nil {
			c.reset()
		}
		if !errors.Is(err, errMoved) {
			return err
		}
	}
}

// applyChanges reads the deletions before it chooses witnesses, so that the next call finds each deletion of a witness.
func (c *partitionCensus) applyChanges(ctx context.Context) error {
	x := c.index
	removed, start := x.part.Removed(), x.start()
	deleted, position, isContinued := x.part.Removals().RangesSince(c.position)
	t, err := x.catchUp(ctx)
	if err != nil {
		return err
	}
	from := c.end
	deletionsAreKnown := isContinued && removed == c.removed && start >= c.base
	if c.subjects == nil || t.cuts != c.cuts || !deletionsAreKnown {
		c.reset()
		c.subjects = make(map[string]liveRecords)
		c.witnesses = make(map[record.Offset]string)
		from = start
	}
	lost := c.witnessedIn(append(deleted, removal.Range{From: c.base, To: start}))
	c.span, c.cuts = span{start, t.read()}, t.cuts
	c.removed, c.position = removed, position
	if from < c.end {
		if err := c.search(ctx, nil, from); err != nil {
			return err
		}
	}
	return c.recheck(ctx, lost)
}

// witnessedIn removes the witnesses in some ranges, and returns their subjects.
func (c *partitionCensus) witnessedIn(ranges []removal.Range) (subjects []string) {
	check := func(off record.Offset) {
		if subject, ok := c.witnesses[off]; ok {
			subjects = append(subjects, subject)
			delete(c.witnesses, off)
		}
	}
	for _, r := range ranges {
		if int(r.To-r.From) <= len(c.witnesses) {
			for off := r.From; off < r.To; off++ {
				check(off)
			}
			continue
		}
		for off := range c.witnesses {
			if r.From <= off && off < r.To {
				check(off)
			}
		}
	}
	return subjects
}

// recheck finds new witnesses for some subjects, and drops the subjects that have none.
func (c *partitionCensus) recheck(ctx context.Context, subjects []string) error {
	var uncertain []string
	from := c.end
	for _, subject := range subjects {
		live := c.subjects[subject]
		if c.isLive(live.newest) {
			live.witness = live.newest
			c.subjects[subject] = live
			c.witnesses[live.witness] = subject
			continue
		}
		c.drop(subject)
		if first := c.removed.Next(max(live.oldest, c.base)); first < live.newest {
			uncertain = append(uncertain, subject)
			from = min(from, first)
		}
	}
	if len(uncertain) == 0 {
		return nil
	}
	f := subjectlist.NewFilter(uncertain)
	if f.IsWild() { // a stored subject need not be a pattern that matches itself
		f = nil
	}
	return c.search(ctx, f, from)
}

func (c *partitionCensus) isLive(off record.Offset) bool { return off >= c.base && !c.removed.Has(off) }

// search adds the live records that f selects, from an offset on. Adding a record twice does no harm.
func (c *partitionCensus) search(ctx context.Context, f subjectlist.Filter, from record.Offset) error {
	return c.index.eachFrom(ctx, f, from, nil, func(s span, subject []byte, records []uint32) bool {
		for i := len(records) - 1; i >= 0 && len(subject) > 0; i-- {
			if off := s.base + record.Offset(records[i]); c.isLive(off) {
				c.add(subject, s.base+record.Offset(records[0]), off)
				break
			}
		}
		return true
	})
}

// add notes records of a subject, of which the newest is live.
func (c *partitionCensus) add(subject []byte, oldest, newest record.Offset) {
	if live, known := c.subjects[string(subject)]; known {
		live.oldest, live.newest = min(live.oldest, oldest), max(live.newest, newest)
		c.subjects[live.name] = live
		return
	}
	name := string(subject)
	c.subjects[name] = liveRecords{name: name, oldest: oldest, newest: newest, witness: newest}
	c.witnesses[newest] = name
	if c.shared != nil {
		c.shared[name]++
	}
}

// drop removes a subject, but not its witness.
func (c *partitionCensus) drop(subject string) {
	delete(c.subjects, subject)
	if c.shared[subject] > 1 {
		c.shared[subject]--
	} else {
		delete(c.shared, subject)
	}
}

func (c *partitionCensus) reset() {
	if c.shared != nil {
		for subject := range c.subjects {
			c.drop(subject)
		}
	}
	c.subjects, c.witnesses = nil, nil
}
