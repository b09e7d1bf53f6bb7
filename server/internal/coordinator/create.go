package coordinator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// Create creates a group. It returns GROUP_EXISTS if one of that name exists. Its dead letters need the rights of
// owner.
func (c *Coordinator) Create(ctx context.Context, name, owner string, set group.Settings) *errcode.Error {
	if err := group.CheckName(name); err != nil {
		return err
	}
	if err := set.CheckFor(name); err != nil {
		return err
	}
	var start group.Seek
	if set.Start == group.Earliest {
		start = c.earliestStart(ctx, name)
	}
	return c.createAt(ctx, catalog.Group{Name: name, Settings: set.Text(), Owner: owner}, start)
}

// createAt creates a group with its first positions. It returns GROUP_EXISTS if one of that name exists.
func (c *Coordinator) createAt(ctx context.Context, meta catalog.Group, start group.Seek) *errcode.Error {
	_, created, err := c.groups.ensureAt(ctx, meta, start)
	if err == nil && !created {
		return errcode.New(errcode.GroupExists, fmt.Sprintf("group %s exists", meta.Name), "use it, or choose another name")
	}
	return err
}

// earliestStart returns the positions of a new queue group in the topics that exist, so that its lag is known before it
// has members. Otherwise the first member sets them.
func (c *Coordinator) earliestStart(ctx context.Context, name string) group.Seek {
	pattern, _, scoped := strings.Cut(name, ":")
	if !scoped {
		return group.Seek{}
	}
	var to []address.Address
	for _, t := range c.env.topics.Matching(pattern) {
		to = append(to, address.Address{Topic: []byte(t.Meta.Name), Partition: partition.None, Position: address.Position{Kind: address.Earliest}})
	}
	start, err := c.resolveStart(ctx, to)
	if err != nil {
		c.env.log.Warn("a new consumer group has no committed offsets yet; its first member sets them", "group", name, "err", err)
		return group.Seek{}
	}
	return start
}

// resolveStart converts the addresses at which a new group begins.
func (c *Coordinator) resolveStart(ctx context.Context, to []address.Address) (start group.Seek, fault *errcode.Error) {
	start.TopicIDs = make(map[string]string)
	start.Positions, fault = c.resolve(ctx, request.Seek{To: to}, time.Now().UnixMilli(), start.TopicIDs)
	for topic := range start.TopicIDs {
		fault = cmp.Or(fault, c.env.checkLocalReader(topic))
	}
	return start, fault
}

// Alter changes settings of a group, and its owner unless that is empty.
func (c *Coordinator) Alter(ctx context.Context, name, owner string, change func(*group.Settings) *errcode.Error) *errcode.Error {
	return c.alter(ctx, catalog.Group{Name: name, Owner: owner}, change)
}

// alter also replaces what JetStream's API has stored, unless next.Consumer is nil.
func (c *Coordinator) alter(ctx context.Context, next catalog.Group, change func(*group.Settings) *errcode.Error) *errcode.Error {
	g, fault := c.groups.find(ctx, next.Name)
	if fault != nil {
		return fault
	}
	return c.alterGroup(ctx, g, next, change)
}

// alterGroup calls change while it holds the group's lock.
func (c *Coordinator) alterGroup(ctx context.Context, g *Group, next catalog.Group, change func(*group.Settings) *errcode.Error) *errcode.Error {
	name := next.Name
	consumer := next.Consumer
	done, fault := g.admitAlteration()
	if fault != nil {
		return fault
	}
	defer done()
	store, err := c.env.confirmedStore(ctx)
	if err != nil {
		return errcode.From(err, errcode.MetadataUnavailable)
	}
	g.admin.Lock()
	defer g.admin.Unlock()
	g.mu.Lock()
	set := g.set
	meta := g.meta
	if g.deleted { // another group may have the name now
		fault = g.errDeleted("try again")
	} else {
		fault = change(&set)
	}
	if fault == nil {
		if meta.Consumer != nil || consumer != nil {
			c.env.keepFailed(name, &set)
		}
		fault = g.checkAlterLocked(&set)
	}
	g.mu.Unlock()
	if fault == nil {
		fault = c.env.prepareSettings(name, set.Text())
	}
	if fault != nil {
		return fault
	}
	changed := catalog.Group{Name: name, Settings: set.Text(), Consumer: meta.Consumer}
	if consumer != nil {
		changed.Consumer = consumer
	}
	if fault := c.groups.checkRoom(name, fixedBytes(&changed)-fixedBytes(&meta)); fault != nil {
		return fault
	}
	resume, fault := g.progress.prepareFilter(ctx, set.Records.Patterns())
	defer resume()
	if fault != nil {
		return fault
	}
	meta.Settings = set.Text()
	meta.Owner = cmp.Or(next.Owner, meta.Owner)
	meta.Transient = next.Transient // settings are worth keeping, unless a mirror has copied them
	if consumer != nil {
		meta.Consumer = consumer
		meta.TopicID = cmp.Or(meta.TopicID, c.env.streamID(name))
	}
	if !meta.Volatile {
		meta, err = catalog.UpdateGroup(ctx, store, meta)
	}
	if err != nil {
		return metadataFailed(name, "changed", err)
	}
	before := g.asConsumer()
	g.applyMeta(meta, set)
	c.env.reportChange(before, g.asConsumer())
	return nil
}

// applyMeta takes the changed metadata of the group, which the store has.
func (g *Group) applyMeta(meta catalog.Group, set group.Settings) {
	defer g.registry.reindex(g)
	g.mu.Lock()
	defer g.mu.Unlock()
	before := g.set.Records.Rules
	g.meta.Settings = meta.Settings
	g.meta.Consumer = meta.Consumer
	g.meta.Owner = meta.Owner
	g.meta.Version = meta.Version
	g.set = set
	g.meta.TopicID = meta.TopicID
	g.meta.Transient = meta.Transient
	g.meta.Mirror = meta.Mirror
	g.noteChange()
	g.delivery.alterLocked(before)
	g.scheduleLocked(0)
}

func (g *Group) checkAlterLocked(set *group.Settings) *errcode.Error {
	if set.Share != g.set.Share {
		return errcode.New(errcode.BadSetting, "share cannot be altered; it is chosen when the group is created", "create another group")
	}
	if now := &g.set.Records; len(g.native.members) > 0 && (set.Records.Explicit != now.Explicit || set.Records.KeyOrder != now.KeyOrder) {
		return errcode.New(errcode.GroupActive, fmt.Sprintf("ack and order cannot be altered while group %s has members", g.meta.Name), "stop them first")
	}
	if letters := set.Records.DeadLetter; letters != g.set.Records.DeadLetter && slices.Contains(g.sourcesLocked(), letters) {
		return errcode.New(errcode.BadSetting, fmt.Sprintf("group %s reads the topic %s itself", g.meta.Name, letters), "choose another dead-letter topic")
	}
	return set.CheckFor(g.meta.Name)
}

func metadataFailed(name, what string, err error) *errcode.Error {
	if errors.Is(err, metadata.ErrTooLarge) {
		return errcode.New(errcode.BadSetting, fmt.Sprintf("the settings of group %s have more than %d bytes", name, metadata.ValueBytesMax),
			"use fewer filters, or less metadata")
	}
	return errcode.Wrap(errcode.MetadataUnavailable, err, fmt.Sprintf("group %s could not be %s: %v", name, what, err), "check with GROUP INFO, then try again")
}
