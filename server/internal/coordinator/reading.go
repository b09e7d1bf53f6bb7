package coordinator

import (
	"context"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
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

// UnboundChanges counts the changes of the groups that may read any topic. While it is the same, so are their Readings.
// Streams.ReadingChanged reports the changes of the other groups, which are consumers.
func (c *Coordinator) UnboundChanges() uint64 { return c.env.unboundChanges.Load() }

// countChange is called after a change of the group or its positions, or under the lock that the change holds.
func (g *groupCore) countChange() {
	g.env.changes.Add(1)
	g.reportReading()
}

// reportReading makes the streams that the group may read ask for its Reading again.
func (g *groupCore) reportReading() {
	topic, isConsumer := g.stream()
	if !isConsumer {
		g.env.unboundChanges.Add(1)
	} else if to := g.env.streams.Load(); to != nil {
		(*to).ReadingChanged(topic)
	}
}

// Reads reports whether a group may read a topic. It is cheaper than Readings, and needs no open log.
func (c *Coordinator) Reads(t *broker.Topic, patterns ...string) bool {
	return slices.ContainsFunc(c.groups.readersOf(t.Meta.Name, patterns), func(g *Group) bool { return g.reads(t) })
}

// ReaderNames returns the groups that may read a topic.
func (c *Coordinator) ReaderNames(t *broker.Topic) (names []string) {
	for _, g := range c.groups.readersOf(t.Meta.Name, nil) {
		if g.reads(t) {
			names = append(names, g.meta.Name)
		}
	}
	return names
}

func (g *Group) reads(t *broker.Topic) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	for id := range partition.ID(t.Meta.Partitions) {
		if g.state.HasPosition(group.Partition{Topic: t.Meta.Name, ID: id}, t.Meta.ID) {
			return true
		}
	}
	return g.mayReadLocked(t.Meta.Name)
}

// Readings returns one Reading for each group that reads a partition. It returns false unless all groups and their
// positions are known. With patterns, it may leave out the groups that select none of these subjects.
func (c *Coordinator) Readings(t *broker.Topic, log *commitlog.Partition, patterns ...string) (all []Reading, ok bool) {
	if !c.env.stateLog.Runs() {
		return nil, false
	}
	for _, g := range c.groups.readersOf(t.Meta.Name, patterns) {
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
	// A share group reads the partitions that were added to its topics, also if no member subscribes to them now.
	wasAdded := !begun && g.sharesRecords() && g.hasPositionInLocked(t)
	if !begun && !wasAdded && !g.mayReadLocked(at.Topic) {
		return nil, true
	}
	r := &Reading{Group: g.meta.ID, Patterns: g.set.Records.Patterns()}
	if !begun || g.damage != "" { // without its filter, records that it has passed over would look acknowledged
		return r, true
	}
	if p := g.sharedLocked(t, at); p != nil && p.log != nil && g.sender.running && !g.sender.followsLocked(at) {
		g.sender.signal() // its goroutine may be reading, and has to correct the position itself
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
			g.sender.openLocked(p, log)
		} else if g.positions.restored[at] {
			g.sender.checkRestoredLocked(p)
		}
		if p.log.Truncations() != p.truncations {
			g.sender.truncateLocked(p)
		}
		next = p.records.Position()
		r.Done = slices.Clone(p.records.DoneAbove())
		if r.Patterns != nil {
			r.Open = p.records.OpenOffsets()
		}
	}
	r.Done = r.Done.Add(group.Range{To: next})
	return r, !g.positions.restored[at]
}

func (g *Group) hasPositionInLocked(t *broker.Topic) bool {
	for id := range t.Meta.Partitions {
		if g.state.HasPosition(group.Partition{Topic: t.Meta.Name, ID: partition.ID(id)}, t.Meta.ID) {
			return true
		}
	}
	return false
}

// sharedLocked returns the state of a partition's records, or nil if the group does not share them.
func (g *Group) sharedLocked(t *broker.Topic, at group.Partition) *sharedPartition {
	if p := g.progress.recordsLocked(at); p != nil && p.topicID == t.Meta.ID {
		return p
	}
	return nil
}

// PrepareTrim returns nil when the progress that Readings has reported is stored, and no other broker ran the groups.
// It first moves the groups to an offset below which they have nothing to read. Otherwise groups would
// report finished records as skipped when these are deleted.
//
// A full disk is no error, because the trim may be needed to make room.
func (c *Coordinator) PrepareTrim(ctx context.Context, t *broker.Topic, id partition.ID, finished record.Offset) *errcode.Error {
	for _, g := range c.groups.readersOf(t.Meta.Name, nil) {
		g.mu.Lock()
		if p := g.sharedLocked(t, group.Partition{Topic: t.Meta.Name, ID: id}); p != nil {
			if p.records.Next() < finished {
				p.records.Pass(finished, false)
				p.changed = true
				if _, isRevived := p.records.Again(); isRevived { // a redriven record was among them
					g.sender.signal()
				}
			}
			if p.changed {
				g.sender.saveLocked(nil)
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

// ReadersChange calls the method of Streams for a stream of this coordinator partition.
func (c *Coordinator) ReadersChange(ctx context.Context, topic string, patterns []string) *errcode.Error {
	err := c.Wait(ctx)
	to := c.env.streams.Load()
	if err != nil || to == nil {
		return err
	}
	return (*to).ReadersChange(ctx, topic, patterns)
}

// topicsRead returns the topics in which the group has positions.
func (g *groupCore) topicsRead() (all []string) {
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

// mayReadLocked reports whether members read a topic, or did so before the last one left.
func (g *Group) mayReadLocked(topic string) bool {
	return g.topics.readsLocked(topic) || g.kinds.currentLocked().subscribesLocked(topic)
}
