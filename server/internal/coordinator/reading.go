package coordinator

import (
	"context"
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// This file reports which records the groups have acknowledged, for the streams that delete these.

// Reading is how far a group has read a partition. It has acknowledged the records in Done that Patterns select.
type Reading struct {
	Group    string          // its id
	Done     group.Ranges    // empty if the group has no position yet
	Patterns []string        // nil: all subjects
	Open     []record.Offset // with Patterns: records that were read and are not done, also under an earlier filter
}

// Reads reports whether a group may read a topic. It is cheaper than Readings, and needs no open log.
func (c *Coordinator) Reads(t *broker.Topic) bool {
	return c.groups.unserved.Load() || slices.ContainsFunc(c.groups.all(), func(g *Group) bool {
		g.mu.Lock()
		defer g.mu.Unlock()
		for id := range partition.ID(t.Meta.Partitions) {
			if g.state.HasPosition(group.Partition{Topic: t.Meta.Name, ID: id}, t.Meta.ID) {
				return true
			}
		}
		return g.mayReadLocked(t.Meta.Name)
	})
}

// Readings returns one Reading for each group that reads a partition. It returns false unless all groups and their
// positions are known.
func (c *Coordinator) Readings(t *broker.Topic, log *commitlog.Partition) (all []Reading, ok bool) {
	if !c.env.stateLog.Runs() || c.groups.unserved.Load() {
		return nil, false
	}
	for _, g := range c.groups.all() {
		r, certain := g.reading(t, log)
		if !certain {
			return nil, false
		}
		if r != nil {
			all = append(all, *r)
		}
	}
	return all, true
}

// reading returns nil if the group does not read the partition.
func (g *Group) reading(t *broker.Topic, log *commitlog.Partition) (_ *Reading, certain bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	at := group.Partition{Topic: t.Meta.Name, ID: log.Name.ID}
	begun := g.state.HasPosition(at, t.Meta.ID)
	if !begun && !g.mayReadLocked(at.Topic) {
		return nil, true
	}
	r := &Reading{Group: g.meta.ID, Patterns: g.set.Records.Patterns()}
	if !begun {
		return r, true
	}
	if p := g.sharedLocked(t, at); p != nil && p.log != nil && g.share.running && (g.positions.restored[at] || p.log.Truncations() != p.truncations) {
		g.share.signal() // its goroutine may be reading, and has to correct the position itself
		return nil, false
	}
	g.resumeLocked(at, log) // the offsets of lost records are used again
	replaced, isPending := g.positions.replacedLocked()[at]
	next, _ := g.state.Next(at)
	if isPending {
		next = min(next, replaced.Next)
	}
	if p := g.sharedLocked(t, at); p != nil {
		if p.log == nil {
			g.share.openLocked(p, log)
		} else if g.positions.restored[at] {
			g.share.checkRestoredLocked(p)
		}
		if p.log.Truncations() != p.truncations {
			g.share.truncateLocked(p)
		}
		next, r.Done = p.records.Position(), slices.Clone(p.records.DoneAbove())
		if r.Patterns != nil {
			r.Open = p.records.OpenOffsets()
		}
	}
	r.Done = r.Done.Add(group.Range{To: next})
	return r, !g.positions.restored[at]
}

// sharedLocked returns the state of a partition's records, or nil if the group does not share them.
func (g *Group) sharedLocked(t *broker.Topic, at group.Partition) *sharedPartition {
	if g.sharesRecords() {
		if p := g.share.parts.byName[at]; p != nil && p.topicID == t.Meta.ID {
			return p
		}
	}
	return nil
}

// PrepareTrim returns nil when the progress that Readings has reported is stored, and no other broker ran the groups.
// It first moves the groups to an offset below which they have nothing to read. Otherwise groups would
// report finished records as skipped when these are deleted.
//
// A full disk is no error, because the trim may be needed to make room.
func (c *Coordinator) PrepareTrim(ctx context.Context, t *broker.Topic, id partition.ID, finished record.Offset) *errcode.Error {
	for _, g := range c.groups.all() {
		g.mu.Lock()
		if p := g.sharedLocked(t, group.Partition{Topic: t.Meta.Name, ID: id}); p != nil {
			if p.records.Next() < finished {
				p.records.Pass(finished, false)
				p.changed = true
				g.share.signal()
			}
			if p.changed {
				g.share.saveLocked(nil)
			}
		}
		g.mu.Unlock()
	}
	if c.env.stateLog.IsReplicated() {
		return c.env.stateLog.Confirm(ctx)
	}
	if c.env.stateLog.IsIdle() {
		return nil
	}
	if err := c.env.stateLog.Flush(ctx); err != nil && err.Code != errcode.StorageFull {
		return err
	}
	return nil
}

// ReadersChange calls the method of Streams for a stream of this home.
func (c *Coordinator) ReadersChange(ctx context.Context, topic string) *errcode.Error {
	err := c.Wait(ctx)
	to := c.env.streams.Load()
	if err != nil || to == nil {
		return err
	}
	return (*to).ReadersChange(ctx, topic)
}

// topicsRead returns the topics in which the group has positions.
func (g *Group) topicsRead() (all []string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.hasLostStreamLocked() {
		return nil
	}
	for _, p := range g.state.Positions() {
		all = append(all, p.Topic)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// prepareFilter makes the jobs of work queues available that the group has passed over and that new patterns select.
// Otherwise they would count as acknowledged. They are stored first, and the group reads nothing until resume is called.
func (g *Group) prepareFilter(ctx context.Context, patterns []string) (resume func(), _ *errcode.Error) {
	g.mu.Lock()
	before := g.set.Records.Patterns()
	if !g.sharesRecords() || slices.Equal(before, patterns) {
		g.mu.Unlock()
		return func() {}, nil
	}
	g.positions.storing++
	parts := slices.Clone(g.share.parts.list)
	g.mu.Unlock()
	resume = func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.positions.storing--
		g.share.signal()
		g.scheduleLocked(0)
	}
	if err := g.env.readersChange(ctx, g.topicsRead()...); err != nil || before == nil {
		return resume, err
	}
	if patterns == nil {
		patterns = []string{">"}
	}
	passed := make([][]record.Offset, len(parts))
	for i, p := range parts {
		var err *errcode.Error
		if passed[i], err = g.share.findPassed(ctx, p, before, patterns); err != nil {
			return resume, err
		}
	}
	stored := make(chan *errcode.Error, 1)
	g.mu.Lock()
	for i, p := range parts {
		for _, off := range passed[i] {
			if !p.removed && p.records.Reopen(off, 0) {
				p.changed, p.incomplete = true, true
			}
		}
	}
	g.share.saveLocked(func(err *errcode.Error) { stored <- err })
	g.mu.Unlock()
	return resume, <-stored
}

// passedMax limits the jobs of a partition that a new filter makes available, because each has a state in memory.
const passedMax = 100_000

// findPassed returns the jobs that are done and that only the patterns after a change select.
func (s *sharing) findPassed(ctx context.Context, p *sharedPartition, before, after []string) (passed []record.Offset, _ *errcode.Error) {
	env := s.group.env
	t := env.broker.Topics().Lookup([]byte(p.at.Topic))
	if t == nil || t.Meta.ID != p.topicID || t.Meta.Retention() != catalog.RetentionWork {
		return nil, nil
	}
	log, fault := t.Partition(p.at.ID)
	if fault == nil {
		fault = log.Refresh(ctx)
	}
	if fault != nil {
		return nil, fault
	}
	s.group.mu.Lock()
	done := slices.Clone(p.records.DoneAbove()).Add(group.Range{To: p.records.Position()})
	s.group.mu.Unlock()
	was, is := env.subjects.Of(log).NewReader(before), env.subjects.Of(log).NewReader(after)
	for from := record.Offset(0); len(done) > 0 && len(passed) <= passedMax; {
		off, ok, err := is.Next(ctx, from)
		if err == nil && (!ok || off >= done[len(done)-1].To) {
			break
		}
		var old record.Offset
		if err == nil {
			old, ok, err = was.Next(ctx, off)
		}
		if err != nil {
			return nil, errcode.From(err, errcode.StorageUnavailable)
		}
		if from = off + 1; (!ok || old != off) && done.Contains(off) {
			passed = append(passed, off)
		}
	}
	if len(passed) > passedMax {
		return nil, errcode.New(errcode.LimitExceeded, fmt.Sprintf("the new filter adds more than %d waiting jobs of %s", passedMax, t.Meta.Name), "create another consumer for them")
	}
	return passed, nil
}
