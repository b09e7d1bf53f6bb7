package coordinator

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
)

// Follow gives groups the positions that they have at the source of a mirror, also backwards, in each topic until
// they read it here.
// It returns the groups that keep other positions for that reason. The changes are stored on return.
func (c *Coordinator) Follow(ctx context.Context, from *mirroring.Groups) (kept []string, _ *errcode.Error) {
	if from.Stream != "" {
		if fault := c.deleteFormerConsumers(ctx, from); fault != nil {
			return nil, fault
		}
	}
	for i := range from.Groups {
		differs, fault := c.followGroup(ctx, &from.Groups[i])
		if fault != nil {
			return nil, fault
		}
		if differs {
			kept = append(kept, from.Groups[i].Name)
		}
	}
	return kept, nil
}

// mirroredKey is in the stored configuration of a consumer while the consumer follows its source.
const mirroredKey = "mirrored"

// cutMirrored returns the stored configuration of a consumer without mirroredKey, and whether it had that key.
func cutMirrored(config json.RawMessage) (json.RawMessage, bool) {
	fields := recode[map[string]json.RawMessage](config)
	_, found := fields[mirroredKey]
	delete(fields, mirroredKey)
	return recode[json.RawMessage](fields), found
}

func (g *Group) hasDelivered() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.delivered.statusLocked().hasDelivered
}

// awaitsPromotionLocked reports whether the group is frozen or the copy of a consumer, which must not expire while its
// source is unavailable. It also returns true for the first call after the promotion, so that clients have the whole threshold.
func (g *Group) awaitsPromotionLocked() bool {
	before := g.positions.wasMirrored
	g.positions.wasMirrored = g.isFrozenLocked()
	if topic, _, _ := strings.Cut(g.meta.Name, ":"); !g.positions.wasMirrored && g.env.isReadOnly(topic) {
		_, g.positions.wasMirrored = cutMirrored(g.meta.Consumer)
	}
	return before || g.positions.wasMirrored
}

func (env *environment) isReadOnly(topic string) bool {
	t := env.topics.lookup(topic)
	return t != nil && t.Set.Mirror != ""
}

// AdoptUsedConsumers turns the copied consumers of a stream that have delivered a message here into local consumers.
func (c *Coordinator) AdoptUsedConsumers(ctx context.Context, stream string) *errcode.Error {
	all, fault := c.Consumers(ctx, stream)
	for _, one := range all {
		if !one.group.hasDelivered() {
			continue
		}
		if local, isMirrored := cutMirrored(one.Config); isMirrored {
			one.Config = local
			fault = cmp.Or(fault, c.AlterConsumer(ctx, one))
		}
	}
	return fault
}

// deleteFormerConsumers deletes the unused copies of consumers that the source has deleted or changed.
func (c *Coordinator) deleteFormerConsumers(ctx context.Context, from *mirroring.Groups) *errcode.Error {
	current := make(map[string]json.RawMessage)
	for _, g := range from.Groups {
		current[g.Name] = g.Consumer
	}
	all, fault := c.Consumers(ctx, from.Stream)
	for _, one := range all {
		name := group.QueueName(one.Topic, one.Name)
		config, isListed := current[name]
		mayExist := from.IsPartial && !isListed || slices.Contains(from.Refused, one.Name)
		if mayExist || bytes.Equal(one.Config, config) || one.group.hasDelivered() {
			continue
		}
		if _, isMirrored := cutMirrored(one.Config); isMirrored && c.env.isReadOnly(from.Stream) {
			fault = cmp.Or(fault, c.Delete(ctx, name, true))
		}
	}
	return fault
}

func (c *Coordinator) followGroup(ctx context.Context, from *backup.Group) (differs bool, _ *errcode.Error) {
	set, err := group.ParseSettings(from.Settings)
	if err != nil {
		return false, errcode.From(err, errcode.BadSetting)
	}
	if fault := cmp.Or(group.CheckName(from.Name), c.env.checkMirrored(from)); fault != nil {
		return false, fault
	}
	c.env.keepFailed(from.Name, &set)
	g, created, fault := c.groups.ensureCopy(ctx, catalog.Group{Name: from.Name, Settings: set.Text(), Consumer: from.Consumer, Transient: from.Transient})
	if fault != nil {
		return false, fault
	}
	if g.share != set.Share {
		return true, nil
	}
	if fault := c.followSettings(ctx, g, from, set); fault != nil {
		return false, fault
	}
	stored := make(chan *errcode.Error, 1)
	differs = g.follow(from, stored)
	if s := c.env.streams.Load(); s != nil && created && from.Consumer != nil {
		(*s).Imported(g.consumer())
	}
	return differs, awaitStored(ctx, stored)
}

// IsShareCopy reports whether a mirror's group is the copy of a share group.
func IsShareCopy(from *backup.Group) bool {
	return from.Transient && from.Consumer == nil && group.Share(from.Settings["share"]) == group.ShareRecords
}

// followSettings gives the copy of a share group the settings of its source, until it is used or altered here.
func (c *Coordinator) followSettings(ctx context.Context, g *Group, from *backup.Group, set group.Settings) *errcode.Error {
	if !IsShareCopy(from) {
		return nil
	}
	isDueLocked := func() bool {
		return g.meta.Transient && !maps.Equal(g.set.Text(), set.Text()) && !g.isInUseLocked() &&
			(g.hasOnlyMirroredLocked() || !g.state.HasPositions()) && // a promoted topic is not in from
			!slices.Contains(slices.Collect(maps.Values(g.readLocallyLocked(from))), true)
	}
	g.mu.Lock()
	isDue := isDueLocked()
	g.mu.Unlock()
	if !isDue {
		return nil
	}
	return c.alterGroup(ctx, g, catalog.Group{Name: from.Name, Transient: true}, func(now *group.Settings) *errcode.Error {
		if !isDueLocked() {
			return errcode.New(errcode.GroupActive, fmt.Sprintf("group %s has just been changed here", from.Name), "try again")
		}
		*now = set
		return nil
	})
}

// isIdleQueueCopyLocked reports whether the group may be the copy of a share group with a queue's name, and has no
// members. Positions that it chose itself would count as local, and end the following.
func (g *Group) isIdleQueueCopyLocked() bool {
	pattern, isFixed := g.progress.fixedPattern()
	return isFixed && g.meta.Transient && !g.isInUseLocked() &&
		slices.ContainsFunc(g.env.topics.Matching(pattern), func(t *broker.Topic) bool { return t.Set.Mirror != "" })
}

// checkMirrored refuses positions in topics that are not read-only copies.
func (env *environment) checkMirrored(from *backup.Group) *errcode.Error {
	for _, p := range from.State.Positions {
		t, fault := env.topics.Mirrored(p.Topic, p.TopicID)
		if fault != nil {
			return fault
		}
		if p.Next < 0 || p.Partition < 0 || int32(p.Partition) >= t.Meta.Partitions {
			return errcode.New(errcode.UnknownPartition, fmt.Sprintf("%s/%d@%d does not exist", p.Topic, p.Partition, p.Next), "try again")
		}
	}
	return nil
}

// follow sets the positions of a source, and sends the outcome to a channel with room. In a topic that the group has
// read here, it gets only the positions that it lacks, and only while no member reads that topic.
func (g *Group) follow(from *backup.Group, stored chan<- *errcode.Error) (differs bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if fault := cmp.Or(g.checkUsableLocked(), g.env.checkMirrored(from)); fault != nil {
		stored <- fault
		return false
	}
	g.idleFrom = time.Now()
	g.positions.wasMirrored = true
	isLocal := g.readLocallyLocked(from)
	var moved []group.Position
	for _, p := range from.State.Positions {
		at := group.Position{Partition: group.Partition{Topic: p.Topic, ID: p.Partition}, Next: p.Next}
		old := g.state.Stored(at.Partition)
		exists := old.TopicID == p.TopicID
		switch {
		case exists && old.Next == p.Next && old.Metadata == p.Metadata:
		case isLocal[p.Topic] && (exists || g.kinds.currentLocked().subscribesLocked(p.Topic)):
			differs = true
		default:
			g.markUnindexedLocked()
			g.correctLocked(at.Partition, p.TopicID)
			g.positions.forgetEarlierTermLocked(at.Partition)
			g.state.Put(group.StoredPosition{Position: at, TopicID: p.TopicID, Note: group.Note{Metadata: p.Metadata, Mirrored: true}, Order: g.state.Order()})
			moved = append(moved, at)
		}
	}
	if len(moved) > 0 {
		g.delivery.seekLocked(moved)
		g.positions.changed = true
		g.positions.followed++
		g.countChange()
	}
	change := g.positions.followed
	if g.positions.followedStored.Load() == change {
		stored <- nil
		return differs
	}
	g.snapshotLocked(func(err *errcode.Error) {
		if err == nil {
			g.positions.followedStored.Store(change)
		}
		stored <- err
	})
	return differs
}

// readLocallyLocked returns the mirrored topics in which the group has a member or a commit here, or had its last member.
func (g *Group) readLocallyLocked(from *backup.Group) map[string]bool {
	isUsedConsumer := from.Consumer != nil && (!bytes.Equal(g.meta.Consumer, from.Consumer) || g.delivered.statusLocked().hasDelivered)
	isLocal := make(map[string]bool)
	for _, p := range from.State.Positions {
		if from.Consumer != nil {
			isLocal[p.Topic] = isUsedConsumer
			continue
		}
		if _, isKnown := isLocal[p.Topic]; !isKnown {
			isLocal[p.Topic] = g.hasHadReaderLocked(p.Topic)
		}
		if old := g.state.Stored(group.Partition{Topic: p.Topic, ID: p.Partition}); old.TopicID == p.TopicID && !old.Mirrored {
			isLocal[p.Topic] = true
		}
	}
	return isLocal
}

// hasHadReaderLocked works like mayReadLocked, but the pattern in a queue's name does not count as a reader.
func (g *Group) hasHadReaderLocked(topic string) bool {
	if _, isFixed := g.progress.fixedPattern(); isFixed {
		return g.kinds.currentLocked().subscribesLocked(topic) || g.delivered.statusLocked().hasDelivered
	}
	return g.mayReadLocked(topic)
}
