package coordinator

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
)

// Replace gives a group all the state that it has in the primary cluster, or deletes it. The copy has the id of its source,
// and is frozen. The change is stored on return.
func (c *Coordinator) Replace(ctx context.Context, from *mirroring.Replacement) *errcode.Error {
	if !c.env.broker.Links().Follows(from.Mirror) {
		return broker.ErrNotFollowing(from.Mirror)
	}
	if from.IsDeleted {
		return c.deleteCopy(ctx, from)
	}
	meta := metaOf(&from.Group)
	meta.ID = from.ID
	meta.Mirror = from.Mirror
	set, fault := checkSettings(&meta)
	fault = cmp.Or(fault, group.CheckName(from.Name), c.env.checkServed(&from.Group))
	if fault != nil {
		return fault
	}
	if local, isMirrored := cutMirrored(meta.Consumer); isMirrored { // the source has copied the consumer from NATS
		meta.Consumer = local
	}
	g, _, fault := c.groups.ensureCopy(ctx, meta)
	if fault != nil {
		return fault
	}
	if g.meta.ID != from.ID || g.share != set.Share {
		return errcode.New(errcode.GroupExists, "another group "+from.Name+" exists here", "delete it")
	}
	if fault := c.replaceMeta(ctx, g, meta, set); fault != nil {
		return fault
	}
	stored := make(chan *errcode.Error, 1)
	g.replaceProgress(from, stored)
	if s := c.env.streams.Load(); s != nil && meta.Consumer != nil {
		(*s).Imported(g.consumer())
	}
	return awaitStored(ctx, stored)
}

func (c *Coordinator) deleteCopy(ctx context.Context, from *mirroring.Replacement) *errcode.Error {
	g, fault := c.groups.find(ctx, from.Name)
	if fault == nil && g.meta.ID == from.ID {
		fault = g.delete(ctx, func() bool { return from.IfUnused && !g.hasOnlyMirroredLocked() })
	}
	if fault != nil && fault.Code == errcode.UnknownGroup {
		return nil
	}
	return fault
}

// hasOnlyMirroredLocked reports whether a mirror has set all positions of the group, and no client has used it here.
func (g *Group) hasOnlyMirroredLocked() bool {
	positions := g.state.Positions()
	isLocal := func(p group.StoredPosition) bool { return !p.Mirrored }
	return len(positions) > 0 && !slices.ContainsFunc(positions, isLocal) && !g.isInUseLocked() && !g.delivered.statusLocked().hasDelivered
}

// checkServed refuses a position in a partition that this broker does not have, because the group would drop it.
func (env *environment) checkServed(from *backup.Group) *errcode.Error {
	for _, p := range from.State.Positions {
		if p.Next < 0 || p.Partition < 0 || !hasPartition(env.topics.lookup(p.Topic), p.TopicID, p.Partition) {
			return errcode.New(errcode.StorageUnavailable, "topic "+p.Topic+" was deleted, or this broker does not have it yet", "try again")
		}
	}
	return nil
}

// replaceMeta stores the settings, the owner and the mark of a copy, unless the group has them.
func (c *Coordinator) replaceMeta(ctx context.Context, g *Group, next catalog.Group, set group.Settings) *errcode.Error {
	g.admin.Lock()
	defer g.admin.Unlock()
	g.mu.Lock()
	before := g.meta
	g.mu.Unlock()
	next.TopicID = before.TopicID
	next.Version = before.Version
	hasSameSettings := maps.Equal(next.Settings, before.Settings) && slices.Equal(next.Consumer, before.Consumer)
	if hasSameSettings && next.Owner == before.Owner && next.Transient == before.Transient && next.Mirror == before.Mirror {
		return nil
	}
	store, err := c.env.confirmedStore(ctx)
	if err == nil {
		next, err = catalog.UpdateGroup(ctx, store, next)
	}
	if err != nil {
		return metadataFailed(next.Name, "changed", err)
	}
	if next.Consumer != nil {
		c.env.keepFailed(next.Name, &set)
	}
	was := g.asConsumer()
	g.applyMeta(next, set)
	c.env.reportChange(was, g.asConsumer())
	return nil
}

// replaceProgress sets all positions with their acknowledgements, and sends the outcome to a channel with room.
func (g *Group) replaceProgress(from *mirroring.Replacement, stored chan<- *errcode.Error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	fault := g.checkUsableLocked()
	if fault == nil && (!g.env.broker.Links().Follows(from.Mirror) || !g.isFrozenLocked()) {
		fault = broker.ErrNotFollowing(from.Mirror)
	}
	if fault != nil {
		stored <- fault
		return
	}
	g.kinds.endLocked(ending{cause: groupFollows, refused: func(string) bool { return true }})
	g.markUnindexedLocked() // before the topics are read
	g.dropProgressLocked()
	var state entry.State
	state.Apply(recode[entry.Entry](from.State))
	positions := slices.Collect(maps.Values(state.Positions))
	for i := range positions {
		positions[i].Mirrored = true
		positions[i].Order = g.state.Order()
	}
	g.state.Restore(time.Now(), g.state.Generation(), positions, nil)
	g.progress.importLocked(positions, &state, from.State.Topics)
	g.positions.changed = true
	g.idleFrom = time.Now()
	g.snapshotLocked(func(err *errcode.Error) { stored <- err })
}

// dropProgressLocked forgets all positions, and what depends on them.
func (g *Group) dropProgressLocked() {
	if g.hasSenderLocked() {
		g.sender.dropProgressLocked()
	}
	for _, p := range g.state.Positions() {
		g.positions.forgetEarlierTermLocked(p.Partition)
		g.state.Revert(group.StoredPosition{Position: p.Position})
	}
	clear(g.positions.epochs)
	clear(g.positions.hidden)
	clear(g.positions.truncated)
	if _, isFixed := g.progress.fixedPattern(); !isFixed {
		g.topics.patterns = nil
	}
	g.topics.stale = true
}

func (s *sender) dropProgressLocked() {
	all := s.parts.list
	s.parts.list = nil // each removal would search it
	for _, p := range all {
		s.removeLocked(p)
	}
	clear(s.delays)
	s.replies.run = newRun() // the logs may be truncated meanwhile
	s.replies.delivered = 0
	s.counts = counts{}
	s.letters.redriven = nil
}
