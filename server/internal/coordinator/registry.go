package coordinator

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

// registry has the groups of a coordinator, and creates new ones. It is safe for concurrent use.
type registry struct {
	env       *environment
	unserved  atomic.Bool  // a stored group is missing in byName
	creating  atomic.Int32 // creations in progress
	removals  atomic.Uint64
	joined    groupMarks // may have members that Expel checks
	unindexed groupMarks // unbound groups that may use other topics than index.used has for them

	mu     sync.Mutex
	byName map[string]*Group
	index  groupIndex
	dotted map[string]string // names of groups whose topic has dots, by the names in reply subjects, see nameOf
}

func newRegistry(env *environment) *registry {
	return &registry{env: env, byName: make(map[string]*Group), dotted: make(map[string]string)}
}

// get returns a group, or nil. It does not wait until the groups are loaded.
func (r *registry) get(name string) *Group {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.byName[name]
}

// all returns the groups by name.
func (r *registry) all() []*Group {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.index.sorted)
}

// listed returns the groups by name, without orphans.
func (r *registry) listed() []*Group {
	return slices.DeleteFunc(r.all(), func(g *Group) bool {
		g.mu.Lock()
		defer g.mu.Unlock()
		return g.hasLostStreamLocked()
	})
}

// lookup returns a group that exists. It does not wait for other brokers.
func (r *registry) lookup(ctx context.Context, name string) (*Group, *errcode.Error) {
	if err := r.env.awaitLoaded(ctx); err != nil {
		return nil, err
	}
	if g := r.get(name); g != nil {
		return g, nil
	}
	return nil, errUnknown(name)
}

// find returns a group that exists. Its positions include all that any coordinator has acknowledged.
func (r *registry) find(ctx context.Context, name string) (*Group, *errcode.Error) {
	if err := r.env.awaitLoaded(ctx); err != nil {
		return nil, err
	}
	if err := r.env.stateLog.CheckRole(ctx); err != nil {
		return nil, err
	}
	g, err := r.lookup(ctx, name)
	if err != nil {
		return nil, err
	}
	return g, g.checkStream(ctx)
}

// findStored works like find, but also completes a creation that has failed with an unknown outcome. Such a group may be
// only in the metadata store, until the next term or the next attempt to create it.
func (r *registry) findStored(ctx context.Context, name string) (*Group, *errcode.Error) {
	g, fault := r.find(ctx, name)
	if g != nil || fault.Code != errcode.UnknownGroup || r.unserved.Load() {
		return g, fault
	}
	store, err := r.env.metadata(ctx)
	if err != nil {
		return nil, errcode.From(err, errcode.MetadataUnavailable)
	}
	stored, err := r.env.partition.Groups(ctx, store)
	if err != nil {
		return nil, errcode.From(err, errcode.MetadataUnavailable)
	}
	i := slices.IndexFunc(stored, func(meta catalog.Group) bool { return meta.Name == name })
	if i < 0 || r.creating.Load() > 0 { // a creation that is overtaken would not set its first positions
		return nil, fault
	}
	g, _, fault = r.ensure(ctx, stored[i])
	if fault != nil {
		return nil, fault
	}
	return g, g.checkStream(ctx)
}

func errUnknown(name string) *errcode.Error {
	return errcode.New(errcode.UnknownGroup, fmt.Sprintf("group %.64s does not exist", name), "GROUP LIST shows the groups; JOIN creates a group")
}

func (r *registry) nameOf(d *jetstream.Delivery) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	if topic, _, full := strings.Cut(d.Group, ":"); full && address.Fold(topic) == d.Stream && r.byName[d.Group] != nil {
		return d.Group // a group that the API has not created
	}
	if name := group.QueueName(d.Stream, d.Group); r.byName[name] != nil {
		return name
	}
	if !strings.Contains(d.Stream, "_") {
		return ""
	}
	short := d.Stream + ":" + d.Group
	if name := r.dotted[short]; r.byName[name] != nil {
		return name
	}
	for name, g := range r.byName {
		topic, isConsumer := g.progress.fixedPattern()
		_, queue, _ := strings.Cut(name, ":")
		if isConsumer && address.Fold(topic) == d.Stream && group.UnescapeQueue(queue) == d.Group {
			r.dotted[short] = name
			return name
		}
	}
	return ""
}

// ensure returns the group with the name in meta, and creates it if necessary.
func (r *registry) ensure(ctx context.Context, meta catalog.Group) (_ *Group, created bool, _ *errcode.Error) {
	name := meta.Name
	if g, err := r.find(ctx, name); err == nil || err.Code != errcode.UnknownGroup {
		return g, false, err
	}
	r.creating.Add(1)
	defer r.creating.Add(-1)
	if meta.Mirror == "" { // a copy has the id of its source
		meta.ID = datadir.RandomID()
	}
	if meta.Consumer != nil {
		meta.TopicID = r.env.streamID(name)
		meta.Volatile = entry.ParseConsumer(meta.Consumer).IsVolatile()
	}
	if meta.Mirror == "" {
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
	meta, fault := r.register(ctx, meta)
	if fault != nil {
		return nil, false, fault
	}
	g, err := r.newGroup(meta)
	if err != nil {
		return nil, false, errcode.From(err, errcode.BadSetting)
	}
	if other := r.addNew(g); other != nil { // another request was faster
		return other, false, nil
	}
	r.env.log.Info("consumer group is created", "group", name)
	r.env.reportChange(nil, g.asConsumer())
	return g, true, nil
}

// addNew adds and starts a new group. If another group has its name, it returns that group instead.
func (r *registry) addNew(g *Group) (other *Group) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if other := r.byName[g.meta.Name]; other != nil {
		return other
	}
	r.addLocked(g)
	r.env.changes.Add(1)
	g.begin()
	return nil
}

// register adds a group to the metadata store, unless it is volatile. It returns the stored one if there is one
// already.
func (r *registry) register(ctx context.Context, meta catalog.Group) (catalog.Group, *errcode.Error) {
	if meta.Volatile {
		return meta, r.claim(ctx, &meta)
	}
	store, err := r.env.confirmedStore(ctx)
	if err != nil {
		return meta, errcode.From(err, errcode.MetadataUnavailable)
	}
	fault := r.env.prepareConsumer(&meta)
	if fault == nil && (meta.Transient || group.IsExtended(meta.Name)) {
		fault = r.env.broker.Levels().Prepare(broker.KafkaLevel, "group "+meta.Name)
	}
	if fault == nil {
		fault = r.env.prepareSettings(meta.Name, meta.Settings)
	}
	if fault == nil && group.IsLong(meta.Name) {
		fault = r.env.broker.Levels().Prepare(broker.Level7, "a group with such a long name")
	}
	if fault == nil {
		fault = r.claim(ctx, &meta)
	}
	if fault != nil {
		return meta, fault
	}
	meta, err = catalog.CreateGroup(ctx, store, meta)
	if err != nil && !errors.Is(err, catalog.ErrExists) {
		return meta, metadataFailed(meta.Name, "created", err)
	}
	return meta, nil
}

// claim prepares the creation of a group in this coordinator partition.
func (r *registry) claim(ctx context.Context, meta *catalog.Group) *errcode.Error {
	first := !r.hasStoredGroup()
	fault := r.env.partition.Claim(ctx, meta.Name)
	if fault == nil && first && !meta.Volatile { // a consumer has the coordinator partition of its stream, which is always asked
		fault = r.env.partition.Announce(ctx)
	}
	if topic, _, scoped := strings.Cut(meta.Name, ":"); scoped && fault == nil {
		set, _ := group.ParseSettings(meta.Settings) // newGroup reports an error
		fault = r.env.readersChange(ctx, set.Records.Patterns(), topic)
	}
	return fault
}

func (r *registry) hasStoredGroup() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.index.stored > 0
}

// replace replaces all groups by stored ones, with their states and checkpoints by group id.
func (r *registry) replace(all []catalog.Group, saved map[string]*entry.State, copies map[string]catalog.Checkpoint) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for name, g := range r.byName { // of an earlier attempt
		g.stopTimer()
		delete(r.byName, name)
		r.joined.remove(g)
	}
	r.index = groupIndex{}
	for _, meta := range all {
		g, err := r.newGroup(meta)
		if err != nil {
			r.env.log.Error("consumer group is not served, because its settings cannot be read", "group", meta.Name, "err", err)
			r.unserved.Store(true)
			continue
		}
		if s := saved[meta.ID]; s != nil {
			g.restore(s)
		}
		g.inherit(copies[meta.ID])
		r.addLocked(g)
		g.begin()
	}
}

// addLocked adds a group whose name is free.
func (r *registry) addLocked(g *Group) {
	r.byName[g.meta.Name] = g
	r.index.add(g)
}

// reindex is called after the settings of a group have changed.
func (r *registry) reindex(g *Group) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.byName[g.meta.Name] == g {
		r.index.remove(g)
		r.index.add(g)
	}
}

// remove removes a deleted group, unless another one has its name now.
func (r *registry) remove(g *Group) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.byName[g.meta.Name] == g {
		delete(r.byName, g.meta.Name)
		r.index.remove(g)
	}
	r.joined.remove(g)
	r.unindexed.remove(g)
	r.removals.Add(1)
	r.env.changes.Add(1)
}
