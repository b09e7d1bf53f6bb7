package coordinator

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
)

// recode converts between an entry and the state in a backup, which has some of its keys.
func recode[To any](from any) (to To) {
	text, _ := json.Marshal(from) // texts and numbers: this cannot fail
	_ = json.Unmarshal(text, &to)
	return to
}

// Export returns a group for a backup. Its positions include all that were acknowledged.
func (c *Coordinator) Export(ctx context.Context, name string) (backup.Group, *errcode.Error) {
	g, fault := c.groups.findStored(ctx, name)
	if fault != nil {
		return backup.Group{}, fault
	}
	c.env.logs.refreshGroups(ctx, g)
	if fault := c.comparePositions(g); fault != nil {
		return backup.Group{}, fault
	}
	return c.export(g), nil
}

// ExportAll works like Export for all groups that are in service.
func (c *Coordinator) ExportAll(ctx context.Context) (all []backup.Group, _ *errcode.Error) {
	if fault := c.Wait(ctx); fault != nil {
		return nil, fault
	}
	groups := c.groups.listed()
	c.env.logs.refreshGroups(ctx, groups...)
	for _, g := range groups {
		if fault := c.comparePositions(g); fault != nil {
			return nil, fault
		}
		all = append(all, c.export(g))
	}
	return all, nil
}

func (c *Coordinator) export(g *Group) backup.Group {
	g.mu.Lock()
	defer g.mu.Unlock()
	e := entry.Entry{Topics: g.topics.patternsLocked()}
	g.delivered.snapshotLocked(&e)
	for _, p := range g.positions.confirmedLocked() {
		e.Positions = append(e.Positions, g.exportLocked(p))
	}
	state := recode[backup.State](e)
	for i, p := range e.Positions {
		for j, retry := range p.Tried {
			state.Positions[i].Tried[j] = retry.Released(g.set.Records.DeliverMax)
		}
		if t := c.env.topics.lookup(p.Topic); t != nil && t.Meta.ID == p.TopicID {
			a, _ := c.env.logs.assignment(t, p.Partition)
			if end, isCut := a.Truncations().EndAfter(p.Epoch); isCut { // the group has not followed that election yet
				state.Positions[i].Cut(end)
			}
		}
	}
	return backup.Group{
		Name: g.meta.Name, Settings: g.meta.Settings, Consumer: g.meta.Consumer, Owner: g.meta.Owner, Transient: g.meta.Transient,
		Damage: g.damage, State: state,
	}
}

// metaOf returns the metadata for the copy of an exported group.
func metaOf(from *backup.Group) catalog.Group {
	return catalog.Group{Name: from.Name, Settings: from.Settings, Consumer: from.Consumer, Owner: from.Owner, Transient: from.Transient, Damage: from.Damage}
}

// comparePositions moves positions back whose records were lost. A group otherwise does that at their first use. It returns
// an error if a log cannot be compared.
func (c *Coordinator) comparePositions(g *Group) (fault *errcode.Error) {
	g.mu.Lock()
	positions := g.state.Positions()
	g.mu.Unlock()
	for _, p := range positions {
		t := c.env.topics.lookup(p.Topic)
		if !hasPartition(t, p.TopicID, p.ID) {
			continue
		}
		certain := false
		if log, _ := c.env.logs.peek(t, p.ID); log != nil {
			_, certain = g.reading(t, log)
		}
		if !certain && fault == nil {
			fault = errcode.New(errcode.StorageUnavailable, fmt.Sprintf("the committed offset in %s/%d cannot be compared with its log now", p.Topic, p.ID),
				"try again; trunkline doctor shows what is offline")
		}
	}
	return fault
}

// exportLocked returns a position with the acknowledgements that are about to be stored.
func (g *Group) exportLocked(stored group.StoredPosition) entry.Position {
	e := g.delivered.entryLocked(stored)
	if p := g.deliveredLocked(stored.Partition, e.TopicID); p != nil {
		return g.progress.exportLocked(p, e)
	}
	return e
}

// Import creates a group of a backup unless it exists, and gives it the positions that it lacks. These must be in
// topics that are being restored, or that are from the bucket. They are stored on return.
func (c *Coordinator) Import(ctx context.Context, from *backup.Group) (result backup.RestoreGroup, _ *errcode.Error) {
	meta := metaOf(from)
	set, fault := checkSettings(&meta)
	if fault != nil {
		return result, fault
	}
	g, _, fault := c.groups.ensureCopy(ctx, meta)
	if fault != nil {
		return result, fault
	}
	stored := make(chan *errcode.Error, 1)
	g.mu.Lock()
	result = backup.RestoreGroup{Differs: !maps.Equal(g.meta.Settings, from.Settings), Refused: g.share != set.Share}
	if !result.Refused {
		fault = g.importLocked(recode[entry.Entry](from.State))
		if fault == nil {
			g.snapshotLocked(func(err *errcode.Error) { stored <- err })
		}
	}
	_, hasPattern := g.progress.fixedPattern()
	isConsumer := g.meta.Consumer != nil && hasPattern
	g.mu.Unlock()
	if result.Refused || fault != nil {
		return result, fault
	}
	g.countChange()
	if s := c.env.streams.Load(); s != nil && isConsumer {
		(*s).Imported(g.consumer())
	}
	select {
	case fault = <-stored:
		return result, fault
	case <-time.After(c.env.stateLog.Timeout()):
		return result, errUnconfirmed
	}
}

func (g *Group) importLocked(e entry.Entry) *errcode.Error {
	if g.deleted {
		return g.errDeleted("try again")
	}
	g.markUnindexedLocked() // before the topics are read
	var state entry.State
	state.Apply(e)
	var positions []group.StoredPosition
	for at, p := range state.Positions {
		if g.state.HasPosition(at, p.TopicID) && !g.hasOnlyBegunLocked(p) {
			continue
		}
		if fault := g.env.broker.Restores().CheckTarget(at.Topic, p.TopicID); fault != nil {
			return fault
		}
		positions = append(positions, p)
	}
	for _, p := range positions {
		g.positions.forgetEarlierTermLocked(p.Partition)
	}
	g.state.Restore(time.Now(), g.state.Generation(), positions, nil)
	g.positions.changed = true
	g.progress.importLocked(positions, &state, e.Topics)
	return nil
}

// hasOnlyBegunLocked reports whether an idle group is at the start of a served log, before a position of a backup. A group
// gets such a position by itself when a topic that it has read returns from the bucket.
func (g *Group) hasOnlyBegunLocked(restored group.StoredPosition) bool {
	next, _ := g.state.Next(restored.Partition)
	log := g.env.openLog(restored.Partition, restored.TopicID)
	isAtStart := next == 0 || log != nil && next <= log.Log().LogStart()
	return isAtStart && next < restored.Next && g.kinds.statusLocked().total == 0
}

// importLocked adds the progress of a backup in the partitions of positions.
func (rp recordProgress) importLocked(positions []group.StoredPosition, state *entry.State, _ []string) {
	s := rp.sender
	for _, p := range positions {
		if old := s.parts.byName[p.Partition]; old != nil { // of a deleted topic
			s.removeWithTopicLocked(old)
		}
	}
	state.Lost = max(s.counts.lost, state.Lost)
	state.GivenUp = max(s.counts.givenUp, state.GivenUp)
	state.GivenUpAt = max(s.counts.givenUpAt, state.GivenUpAt)
	imported := state.Redriven
	state.Redriven = slices.Clone(s.letters.redriven)
	for _, end := range imported {
		if s.letters.redriven.Next(end.TopicID, end.Partition) == 0 {
			state.Redriven = append(state.Redriven, end)
		}
	}
	s.restore(positions, state)
}
