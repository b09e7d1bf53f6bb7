package coordinator

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

// A creation checks everything, stores the group's first positions, then its metadata, and only then makes the group
// visible. The metadata decides whether the group exists, so neither a client nor the next term finds half of a group.

// ensure returns the group with the name in meta, and creates it without positions if necessary.
func (r *registry) ensure(ctx context.Context, meta catalog.Group) (_ *Group, created bool, _ *errcode.Error) {
	return r.ensureAt(ctx, meta, group.Seek{})
}

// ensureAt works like ensure, but a new group has the positions of start.
func (r *registry) ensureAt(ctx context.Context, meta catalog.Group, start group.Seek) (_ *Group, created bool, _ *errcode.Error) {
	if g, err := r.find(ctx, meta.Name); err == nil || err.Code != errcode.UnknownGroup {
		return g, false, err
	}
	bytes := fixedBytes(&meta) + max(r.env.reservedBytes(meta.Name), positionBytes*int64(len(start.Positions)))
	if fault := r.checkRoom(meta.Name, bytes); fault != nil {
		return nil, false, fault
	}
	return r.create(ctx, meta, start)
}

// ensureCopy works like ensure for a group that is stored already, here or elsewhere, so that it needs no room.
func (r *registry) ensureCopy(ctx context.Context, meta catalog.Group) (_ *Group, created bool, _ *errcode.Error) {
	if g, err := r.find(ctx, meta.Name); err == nil || err.Code != errcode.UnknownGroup {
		return g, false, err
	}
	return r.create(ctx, meta, group.Seek{})
}

// create adds a group that was not found. It returns another group with that name if another request was faster.
func (r *registry) create(ctx context.Context, meta catalog.Group, start group.Seek) (_ *Group, created bool, _ *errcode.Error) {
	name := meta.Name
	if _, fault := checkSettings(&meta); fault != nil {
		return nil, false, fault
	}
	if meta.Consumer != nil {
		meta.TopicID = r.env.streamID(name)
		meta.Volatile = entry.ParseConsumer(meta.Consumer).IsVolatile()
	}
	if meta.Mirror == "" { // a copy has the id of its source
		meta.ID = datadir.RandomID()
		done, fault := r.env.admitChange(isCopiable(&meta), name+" cannot be created")
		if fault != nil {
			return nil, false, fault
		}
		defer done()
		if topic, _, isScoped := strings.Cut(name, ":"); isScoped && !meta.Volatile {
			if fault := r.env.checkLocalReader(topic); fault != nil {
				return nil, false, fault
			}
		}
	}
	g, fault := r.register(ctx, r.newGroup(meta), start)
	if fault != nil {
		return nil, false, fault
	}
	visible, isAdded := r.addNew(g)
	if isAdded {
		r.env.log.Info("consumer group is created", "group", name)
		r.env.reportChange(nil, g.asConsumer())
	}
	return visible, visible.meta.ID == meta.ID, nil
}

// register stores a new group, unless it is volatile. It returns that group, or the one that the metadata store has already.
func (r *registry) register(ctx context.Context, g *Group, start group.Seek) (*Group, *errcode.Error) {
	meta := g.meta
	store, fault := r.prepare(ctx, &meta)
	if fault == nil && len(start.Positions) > 0 {
		r.setUnfinished(g)
		fault = g.storeStart(ctx, start)
	}
	if fault != nil {
		r.dropUnfinished(g)
		return nil, fault
	}
	if meta.Volatile {
		return g, nil
	}
	stored, err := catalog.CreateGroup(ctx, store, meta)
	switch {
	case errors.Is(err, catalog.ErrExists):
		found := r.unfinishedOrNew(stored) // this is g if the store has repeated the request
		if found != g {
			r.dropUnfinished(g)
		}
		g = found
	case errors.Is(err, metadata.ErrTooLarge):
		r.dropUnfinished(g)
		return nil, metadataFailed(meta.Name, "created", err)
	case err != nil: // the outcome is unknown
		return nil, metadataFailed(meta.Name, "created", err)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.meta.Version = max(g.meta.Version, stored.Version)
	return g, nil
}

// prepare checks that the cluster can store a group, and claims its name. It returns no store for a volatile group.
func (r *registry) prepare(ctx context.Context, meta *catalog.Group) (metadata.Store, *errcode.Error) {
	if meta.Volatile {
		return nil, r.claim(ctx, meta)
	}
	store, err := r.env.confirmedStore(ctx)
	if err != nil {
		return nil, errcode.From(err, errcode.MetadataUnavailable)
	}
	fault := r.env.prepareSettings(meta.Name, meta.Settings)
	if fault == nil && meta.Damage != "" {
		fault = r.env.broker.Levels().Prepare("the copy of a damaged group")
	}
	if fault == nil {
		fault = r.claim(ctx, meta)
	}
	return store, fault
}

// claim prepares the creation of a group in this coordinator partition.
func (r *registry) claim(ctx context.Context, meta *catalog.Group) *errcode.Error {
	first := !r.hasStoredGroup()
	fault := r.env.partition.Claim(ctx, meta.Name)
	if fault == nil && first && !meta.Volatile { // a consumer has the coordinator partition of its stream, which is always asked
		fault = r.env.partition.Announce(ctx)
	}
	if topic, _, scoped := strings.Cut(meta.Name, ":"); scoped && fault == nil {
		set, _ := loadSettings(meta)
		fault = r.env.readersChange(ctx, set.Records.Patterns(), topic)
	}
	return fault
}

func (r *registry) hasStoredGroup() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.index.stored > 0
}

// storeStart gives an unfinished group its first positions. They are stored on return.
func (g *Group) storeStart(ctx context.Context, start group.Seek) *errcode.Error {
	stored := make(chan *errcode.Error, 1)
	g.mu.Lock()
	_, _ = g.state.Step(time.Now(), start) // without members it cannot fail, and the snapshot replaces its effect
	g.delivery.seekLocked(start.Positions)
	for _, at := range start.Positions {
		if p := g.progress.recordsLocked(at.Partition); p != nil {
			g.sender.useRunLocked(p) // so that the first delivery need not wait for another entry
			p.changed = false
		}
	}
	g.positions.changed = true
	g.snapshotLocked(func(err *errcode.Error) { stored <- err })
	g.mu.Unlock()
	return awaitStored(ctx, stored)
}

func (r *registry) setUnfinished(g *Group) {
	r.mu.Lock()
	defer r.mu.Unlock()
	put(&r.unfinished, g.meta.ID, g)
}

func (r *registry) dropUnfinished(g *Group) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.unfinished, g.meta.ID)
}

// unfinishedOrNew returns the group for metadata that another creation has stored, in this term or in the last one.
func (r *registry) unfinishedOrNew(stored catalog.Group) *Group {
	r.mu.Lock()
	defer r.mu.Unlock()
	if g := r.unfinished[stored.ID]; g != nil {
		return g
	}
	return r.newGroup(stored)
}

// addNew makes a stored group visible and starts it, unless another request was faster. It returns the group with its name.
func (r *registry) addNew(g *Group) (visible *Group, isAdded bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.unfinished, g.meta.ID)
	if other := r.byName[g.meta.Name]; other != nil {
		return other, false
	}
	if g.isDeleted() { // the faster request has been followed by a deletion
		return g, false
	}
	r.addLocked(g)
	g.countChange()
	g.begin()
	return g, true
}

func (g *Group) isDeleted() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.deleted
}
