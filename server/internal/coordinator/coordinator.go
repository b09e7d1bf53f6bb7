package coordinator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/internal/request"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/statelog"
	"github.com/trunkline-mq/trunkline/server/internal/log/subjectindex"
)

// Options are what the groups work with.
type Options struct {
	Broker       *broker.Broker
	Subjects     *subjectindex.Set
	WriteTimeout time.Duration // how long an entry of __groups may wait for replicas
	Logger       *slog.Logger
}

// Home is the partition of __groups whose groups a coordinator runs, and its way to the groups of other partitions.
type Home interface {
	ID() partition.ID
	// Leader returns the leader of the partition, and a channel that is closed when it changes.
	Leader() (int32, <-chan struct{})
	// Groups reads the groups of the partition.
	Groups(ctx context.Context, store metadata.Store) ([]catalog.Group, error)
	// Claim makes this the home of a group that is about to be created. It returns ErrMoved if that is another one.
	Claim(ctx context.Context, group string) *errcode.Error
	// Announce is called after Claim for the first group. It returns nil if no stream is trimmed without asking the home.
	Announce(ctx context.Context) *errcode.Error
	// PositionsOf calls StoredPositions of the group's coordinator.
	PositionsOf(ctx context.Context, group string) ([]group.StoredPosition, *errcode.Error)
	// ReadersChange calls the method of the coordinator that runs the topic's stream.
	ReadersChange(ctx context.Context, topic string) *errcode.Error
	// CheckLetters returns an error if the owner of a group may not store its dead letters in a topic. With alters, it
	// must also be allowed to change the topic.
	CheckLetters(owner, group, topic string, alters bool) *errcode.Error
}

// Coordinator runs the groups of one coordinator partition, for one term. Its methods are the requests about groups. It is
// safe for concurrent use.
type Coordinator struct {
	env      *environment
	groups   *registry
	loader   *loader
	replaced chan struct{} // see Replaced
}

// writeTimeoutMin is the least Options.WriteTimeout. An entry must outlast the removal of a dead replica from the ISR.
const writeTimeoutMin = 10 * time.Second

// New returns a coordinator, which loads the groups in the background. Requests wait for that.
func New(o Options, home Home) *Coordinator {
	env := &environment{home: home, broker: o.Broker, subjects: o.Subjects, log: o.Logger, run: rand.Int64N(jetstream.RunMax)}
	groups := newRegistry(env)
	load := &loader{
		env:     env,
		groups:  groups,
		storage: groupsStorage{o.Broker, home.ID()},
		machine: groupsMachine{groups: groups, log: o.Logger},
	}
	env.stateLog = statelog.New(statelog.Options{
		Machine:        &load.machine,
		Storage:        load.storage,
		InCluster:      o.Broker.InCluster(),
		Timeout:        max(o.WriteTimeout, writeTimeoutMin),
		SnapshotBytes:  snapshotBytes,
		EmptyEntry:     emptyEntry,
		Name:           "consumer groups",
		Logger:         o.Logger,
		ErrMoved:       ErrMoved,
		ErrUnconfirmed: errUnconfirmed,
	})
	env.ctx = env.stateLog.Context()
	env.logs = &logTracker{broker: o.Broker, stateLog: env.stateLog}
	c := &Coordinator{env: env, groups: groups, loader: load, replaced: make(chan struct{})}
	env.tasks.Go(c.serve)
	return c
}

// Close stops the background work. Members must have left before.
func (c *Coordinator) Close() {
	c.env.stateLog.Close(errShuttingDown)
	for _, g := range c.groups.all() {
		g.mu.Lock()
		g.stopTimer()
		g.mu.Unlock()
	}
	c.env.tasks.Close()
}

func (c *Coordinator) serve() {
	if !c.loader.keepLoading() {
		return
	}
	checkpoints := checkpointer{env: c.env, groups: c.groups}
	c.env.tasks.Go(checkpoints.run)
	watcher := topicWatcher{env: c.env, groups: c.groups, missing: make(map[topicRef]bool)}
	watcher.run()
}

// Loaded returns a channel that is closed when the coordinator begins to run the groups.
func (c *Coordinator) Loaded() <-chan struct{} { return c.env.stateLog.Serving() }

// Runs reports whether this broker runs the groups, and has loaded them.
func (c *Coordinator) Runs() bool { return c.env.stateLog.Runs() }

// ErrLoading is the cause of the error of Wait after loadWait.
var ErrLoading = errors.New("the consumer groups are not loaded yet")

// roleWait is how long a request waits for this broker to become the coordinator. The broker that has sent the request
// may have seen the election first.
const roleWait = 500 * time.Millisecond

// loadWait is how long a request waits for the groups after a start.
const loadWait = 5 * time.Second

// Create creates a group. It returns GROUP_EXISTS if one of that name exists. Its dead letters need the rights of owner.
func (c *Coordinator) Create(ctx context.Context, name, owner string, set group.Settings) *errcode.Error {
	if err := group.CheckName(name); err != nil {
		return err
	}
	if err := set.CheckFor(name); err != nil {
		return err
	}
	_, created, err := c.groups.ensure(ctx, catalog.Group{Name: name, Settings: set.Text(), Owner: owner})
	if err == nil && !created {
		err = errcode.New(errcode.GroupExists, fmt.Sprintf("group %s exists", name), "use it, or choose another name")
	}
	if err == nil && set.Start == group.Earliest {
		c.beginNow(ctx, name)
	}
	return err
}

// beginNow sets the positions of a new queue group in the topics that exist, so that its lag is known before it has
// members. Otherwise the first member does it.
func (c *Coordinator) beginNow(ctx context.Context, name string) {
	pattern, _, scoped := strings.Cut(name, ":")
	if !scoped {
		return
	}
	r := request.Seek{Name: name}
	for _, t := range c.env.broker.Topics().All() {
		if address.Match(pattern, t.Meta.Name) {
			r.To = append(r.To, address.Address{Topic: []byte(t.Meta.Name), Partition: partition.None, Position: address.Position{Kind: address.Earliest}})
		}
	}
	if len(r.To) > 0 {
		if _, err := c.seek(ctx, r, time.Now().UnixMilli(), true); err != nil {
			c.env.log.Warn("a new consumer group has no positions yet; its first member sets them", "group", name, "err", err)
		}
	}
}

func metadataFailed(name, what string, err error) *errcode.Error {
	return errcode.Wrap(errcode.MetadataUnavailable, err, fmt.Sprintf("group %s could not be %s: %v", name, what, err), "look with GROUP INFO, then try again")
}

// Alter changes settings of a group, and its owner unless that is empty.
func (c *Coordinator) Alter(ctx context.Context, name, owner string, change func(*group.Settings) *errcode.Error) *errcode.Error {
	return c.alter(ctx, catalog.Group{Name: name, Owner: owner}, change)
}

// alter also replaces what JetStream's API has stored, unless next.Consumer is nil.
func (c *Coordinator) alter(ctx context.Context, next catalog.Group, change func(*group.Settings) *errcode.Error) *errcode.Error {
	name, consumer := next.Name, next.Consumer
	g, fault := c.groups.find(ctx, name)
	if fault != nil {
		return fault
	}
	store, err := c.env.confirmedStore(ctx)
	if err != nil {
		return errcode.From(err, errcode.MetadataUnavailable)
	}
	if fault := c.env.prepareConsumer(&next); fault != nil {
		return fault
	}
	g.admin.Lock()
	defer g.admin.Unlock()
	g.mu.Lock()
	set, meta := g.set, g.meta
	if g.deleted { // another group may have the name now
		fault = g.errDeleted("try again")
	} else if fault = change(&set); fault == nil {
		if meta.Consumer != nil || consumer != nil {
			c.env.keepFailed(name, &set)
		}
		fault = g.checkAlterLocked(&set)
	}
	g.mu.Unlock()
	if fault == nil && set.Records.DeadLetter != "" {
		fault = c.env.broker.Seals().PrepareLetters()
	}
	if fault != nil {
		return fault
	}
	resume, fault := g.prepareFilter(ctx, set.Records.Patterns())
	defer resume()
	if fault != nil {
		return fault
	}
	meta.Settings, meta.Owner, meta.Transient = set.Text(), cmp.Or(next.Owner, meta.Owner), false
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
	g.mu.Lock()
	defer g.mu.Unlock()
	before := g.set.Records.Rules
	g.meta.Settings, g.meta.Consumer, g.meta.Owner, g.meta.Version, g.set = meta.Settings, meta.Consumer, meta.Owner, meta.Version, set
	g.meta.TopicID = meta.TopicID
	g.meta.Transient = false // the settings are worth keeping
	if g.share != nil {
		g.share.alterLocked(before)
	}
	g.scheduleLocked(0)
	return nil
}

func (g *Group) checkAlterLocked(set *group.Settings) *errcode.Error {
	if set.Share != g.set.Share {
		return errcode.New(errcode.BadSetting, "share cannot be altered; it is chosen when the group is created", "create another group")
	}
	if now := &g.set.Records; len(g.native.members) > 0 && (set.Records.Explicit != now.Explicit || set.Records.KeyOrder != now.KeyOrder) {
		return errcode.New(errcode.GroupActive, fmt.Sprintf("ack and order cannot be altered while group %s has members", g.meta.Name), "stop them first")
	}
	return set.CheckFor(g.meta.Name)
}

// Delete deletes a group with its positions. With members it needs force, and ends their membership.
func (c *Coordinator) Delete(ctx context.Context, name string, force bool) *errcode.Error {
	g, fault := c.groups.find(ctx, name)
	if fault != nil {
		return fault
	}
	return g.delete(ctx, func() bool { return !force && g.kinds.statusLocked().active > 0 })
}

// leavingTime is how long a deletion waits for subscriptions that have ended.
const leavingTime = 500 * time.Millisecond

// awaitLeaving waits a moment while ended subscriptions are still members, because the server does not know yet that
// their last records were sent.
func (n *nativeMembers) awaitLeaving() {
	for late := time.Now().Add(leavingTime); time.Now().Before(late); time.Sleep(time.Millisecond) {
		n.group.mu.Lock()
		leaving := false
		for _, m := range n.members {
			c, ok := m.(*Consumer)
			leaving = leaving || ok && c.left
		}
		n.group.mu.Unlock()
		if !leaving {
			return
		}
	}
}

// delete deletes the group unless it is in use. inUse is called with the group locked.
func (g *Group) delete(ctx context.Context, inUse func() bool) *errcode.Error {
	var store metadata.Store
	var err error
	if !g.meta.Volatile {
		store, err = g.env.confirmedStore(ctx)
	}
	if err != nil {
		return errcode.From(err, errcode.MetadataUnavailable)
	}
	g.native.awaitLeaving()
	if err := g.env.readersChange(ctx, g.topicsRead()...); err != nil {
		return err
	}
	g.admin.Lock()
	defer g.admin.Unlock()
	g.mu.Lock()
	switch {
	case g.deleted: // another group may have the name now
		defer g.mu.Unlock()
		return g.errDeleted("try again")
	case inUse():
		defer g.mu.Unlock()
		return g.errActive()
	}
	g.deleted = true // no new members
	meta, positions := g.meta, catalog.Checkpoint{GroupID: g.meta.ID, Parts: g.positions.checkpointParts}
	g.mu.Unlock()
	if err := g.storeMarks(ctx); err != nil {
		g.afterDelete(err)
		return errcode.From(err, errcode.MetadataUnavailable)
	}
	if !meta.Volatile {
		err = catalog.DeleteGroup(ctx, store, meta)
	}
	if err == nil && !meta.Volatile {
		if err := catalog.SaveCheckpoints(ctx, store, &positions); err != nil {
			g.env.log.Warn("the positions of a deleted consumer group remain in the metadata store", "group", meta.Name, "err", err)
		}
	}
	if g.afterDelete(err); err != nil {
		return metadataFailed(meta.Name, "deleted", err)
	}
	g.unregister(g)
	g.env.log.Info("consumer group is deleted", "group", meta.Name)
	return nil
}

// afterDelete ends all memberships, or lets the group go on if it could not be deleted.
func (g *Group) afterDelete(err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if err != nil {
		g.deleted = false
		g.scheduleLocked(0)
		if g.share != nil && len(g.native.members) > 0 {
			g.share.startLocked()
		}
		return
	}
	g.kinds.endLocked(ending{cause: groupDeleted})
	g.stopTimer()
}

// errActive says that the group has members. Some may be away and still have their partitions.
func (g *Group) errActive() *errcode.Error {
	n := g.kinds.statusLocked().total
	return errcode.New(errcode.GroupActive, fmt.Sprintf("group %s has %d members", g.meta.Name, n), "stop them, or add force=true")
}

func (g *groupCore) errDeleted(advice string) *errcode.Error {
	return errcode.New(errcode.UnknownGroup, fmt.Sprintf("group %s was just deleted", g.meta.Name), advice)
}

// Wait waits until the groups are loaded.
func (c *Coordinator) Wait(ctx context.Context) *errcode.Error { return c.env.awaitLoaded(ctx) }
