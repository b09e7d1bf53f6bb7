package coordinator

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
	"github.com/trunkline-mq/trunkline/server/internal/runningsum"
)

// registry has the groups of a coordinator, and creates new ones (register.go). It is safe for concurrent use.
type registry struct {
	env       *environment
	removals  atomic.Uint64
	joined    groupMarks       // may have members that Expel checks
	unindexed groupMarks       // unbound groups that may use other topics than index.used has for them
	counts    broker.TopicSums // see CountGroups

	mu     sync.Mutex
	byName map[string]*Group
	index  groupIndex
	dotted map[string]string // names of groups whose topic has dots, by the names in reply subjects, see nameOf
	// unfinished has the groups that are being created, or whose creation has an unknown outcome, by id. Requests do not
	// find them, but snapshots include them.
	unfinished map[string]*Group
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

// withUnfinished returns all groups whose state must be stored.
func (r *registry) withUnfinished() []*Group {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.AppendSeq(slices.Clone(r.index.sorted), maps.Values(r.unfinished))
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
	if g != nil || fault.Code != errcode.UnknownGroup {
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
	if i < 0 {
		return nil, fault
	}
	g, _, fault = r.ensureCopy(ctx, stored[i])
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

// replace replaces all groups by stored ones, with their states and checkpoints by group id.
func (r *registry) replace(all []catalog.Group, saved map[string]*entry.State, copies map[string]catalog.Checkpoint) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for name, g := range r.byName { // of an earlier attempt
		g.stopTimer()
		g.uncount()
		delete(r.byName, name)
		r.joined.remove(g)
	}
	r.index = groupIndex{}
	r.counts.Each((*runningsum.Sum[string]).MarkAll)
	for _, meta := range all {
		g := r.newGroup(meta)
		if g.damage != "" {
			r.env.log.Error("consumer group is not served, because its settings cannot be read", "group", meta.Name, "err", g.damage,
				"do", "delete it with trunkline group rm, and create it again")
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
	r.markCountsLocked(g)
}

// reindex is called after the settings of a group have changed.
func (r *registry) reindex(g *Group) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.byName[g.meta.Name] == g {
		r.index.remove(g)
		r.index.add(g)
		r.markCountsLocked(g)
	}
}

// remove removes a deleted group, unless another one has its name now.
func (r *registry) remove(g *Group) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.byName[g.meta.Name] == g {
		delete(r.byName, g.meta.Name)
		r.index.remove(g)
		r.markCountsLocked(g)
	}
	r.joined.remove(g)
	r.unindexed.remove(g)
	r.removals.Add(1)
	g.countChange()
}
