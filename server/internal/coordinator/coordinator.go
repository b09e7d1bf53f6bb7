package coordinator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/internal/iolock"
	"github.com/trunkline-mq/trunkline/internal/request"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/statelog"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/subjectindex"
	"github.com/trunkline-mq/trunkline/server/internal/taskset"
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

// Coordinator runs the groups of one home, for one term. It is safe for concurrent use.
type Coordinator struct {
	home     Home
	broker   *broker.Broker
	subjects *subjectindex.Set
	log      *slog.Logger
	stateLog *statelog.Log
	storage  groupsStorage
	machine  groupsMachine
	ctx      context.Context // ends with the term, or with Close
	tasks    taskset.Set
	run      int64 // random, see jetstream.Delivery
	changes  atomic.Uint64
	streams  atomic.Pointer[Streams] // nil: SetStreams was not called
	unserved atomic.Bool             // a stored group is missing in groups

	replaced chan struct{} // see Replaced
	seen     sync.Map      // a *seenLog for the name of each partition that refreshLog has seen

	loading iolock.Mutex // held while the groups are loaded or restored

	mu     sync.Mutex
	groups map[string]*Group
	dotted map[string]string // names of groups whose topic has dots, by the names in reply subjects, see GroupOf
}

// writeTimeoutMin is the least Options.WriteTimeout. An entry must outlast the removal of a dead replica from the ISR.
const writeTimeoutMin = 10 * time.Second

// New returns a coordinator, which loads the groups in the background. Requests wait for that.
func New(o Options, home Home) *Coordinator {
	c := &Coordinator{
		home: home, broker: o.Broker, subjects: o.Subjects, log: o.Logger, replaced: make(chan struct{}),
		groups: make(map[string]*Group), dotted: make(map[string]string), run: rand.Int64N(jetstream.RunMax),
	}
	c.storage = groupsStorage{o.Broker, home.ID()}
	c.machine = groupsMachine{groups: c.all, log: o.Logger}
	c.stateLog = statelog.New(statelog.Options{
		Machine:        &c.machine,
		Storage:        c.storage,
		InCluster:      o.Broker.InCluster(),
		Timeout:        max(o.WriteTimeout, writeTimeoutMin),
		SnapshotBytes:  snapshotBytes,
		EmptyEntry:     emptyEntry,
		Name:           "consumer groups",
		Logger:         o.Logger,
		ErrMoved:       ErrMoved,
		ErrUnconfirmed: errUnconfirmed,
	})
	c.ctx = c.stateLog.Context()
	c.tasks.Go(c.serve)
	return c
}

// Close stops the background work. Members must have left before.
func (c *Coordinator) Close() {
	c.stateLog.Close(errShuttingDown)
	for _, g := range c.all() {
		g.mu.Lock()
		g.stopTimer()
		g.mu.Unlock()
	}
	c.tasks.Close()
}

// errUnreadable means that the log of the groups is the reason why they cannot be loaded, and not the metadata store.
var errUnreadable = errors.New(topicName + " cannot be read")

// loadRetry is the pause after groups could not be loaded.
const loadRetry = time.Second

func (c *Coordinator) serve() {
	if !c.keepLoading() {
		return
	}
	c.tasks.Go(c.checkpoints)
	c.watchTopics()
}

// keepLoading returns when the groups are loaded, or false if the coordinator is closed.
func (c *Coordinator) keepLoading() bool {
	var waiting, damaged, other sync.Once
	for c.awaitRole() {
		c.loading.Lock()
		err := c.loadLocked()
		c.loading.Unlock()
		pause := loadRetry
		switch {
		case err == nil:
			return true
		case c.ctx.Err() != nil:
			return false
		case errors.Is(err, commitlog.ErrNotLeader): // the leader is changing
			pause = LeaderCheck
		case errors.Is(err, statelog.ErrNoTerm):
			waiting.Do(func() {
				c.log.Warn("consumer groups wait for replicas; will retry", "err", err, "do", "start the brokers that trunkline cluster info shows as down")
			})
		case errors.Is(err, errUnreadable):
			damaged.Do(func() {
				c.log.Error("consumer groups cannot be loaded; will retry", "err", err,
					"do", "correct the cause or repair the partition "+c.address()+"; only if its log is lost for good, give it up with trunkline group restore")
			})
		default:
			other.Do(func() {
				c.log.Error("consumer groups cannot be loaded; will retry", "err", err,
					"do", "start the metadata store and the brokers that are down; trunkline doctor shows what is missing")
			})
		}
		select {
		case <-time.After(pause):
		case <-c.ctx.Done():
			return false
		}
	}
	return false
}

// Loaded returns a channel that is closed when the coordinator begins to run the groups.
func (c *Coordinator) Loaded() <-chan struct{} { return c.stateLog.Serving() }

// Runs reports whether this broker runs the groups, and has loaded them.
func (c *Coordinator) Runs() bool { return c.stateLog.Runs() }

// loadLocked loads the groups unless Restore has done it. The caller holds loading.
func (c *Coordinator) loadLocked() error {
	select {
	case <-c.stateLog.Serving():
		return nil
	default:
	}
	store, err := c.broker.Metadata(c.ctx)
	if err != nil {
		return err
	}
	if err := catalog.CheckRestored(c.ctx, store, c.home.ID()); err != nil {
		return err
	}
	if err := c.load(); err != nil {
		return err
	}
	c.acceptEarlierLetters()
	c.stateLog.Serve()
	return nil
}

// load reads the groups and their state.
func (c *Coordinator) load() error {
	if err := c.stateLog.Begin(); err != nil {
		return err
	}
	store, err := c.broker.Metadata(c.ctx)
	if err != nil {
		return err
	}
	all, err := c.home.Groups(c.ctx, store)
	if err != nil || len(all) == 0 {
		return err
	}
	saved, err := c.machine.replay(c.stateLog)
	if err != nil {
		return err
	}
	copies, err := catalog.Checkpoints(c.ctx, store)
	if err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for name, g := range c.groups { // of an earlier attempt
		g.stopTimer()
		delete(c.groups, name)
	}
	for _, meta := range all {
		g, err := c.newGroup(meta)
		if err != nil {
			c.log.Error("consumer group is not served, because its settings cannot be read", "group", meta.Name, "err", err)
			c.unserved.Store(true)
			continue
		}
		if s := saved[meta.ID]; s != nil {
			g.restore(s)
		}
		g.inherit(copies[meta.ID])
		c.groups[meta.Name] = g
		g.begin()
	}
	return nil
}

// Wait waits until the groups are loaded.
func (c *Coordinator) Wait(ctx context.Context) *errcode.Error {
	select {
	case <-c.stateLog.Serving():
		return c.stateLog.Ended()
	default:
	}
	ctx, cancel := context.WithTimeout(ctx, loadWait)
	defer cancel()
	for {
		select {
		case <-c.stateLog.Serving():
			return c.stateLog.Ended()
		case <-time.After(roleWait):
			if leader, _ := c.home.Leader(); leader != c.broker.ID() {
				return ErrMoved
			}
		case <-ctx.Done():
			if c.stateLog.IsReplicated() {
				return errcode.Wrap(errcode.StorageUnavailable, ErrLoading, ErrLoading.Error(), "try again; CLUSTER INFO shows whether "+topicName+" lacks replicas")
			}
			return errcode.Wrap(errcode.StorageUnavailable, ErrLoading, ErrLoading.Error(), "try again; the server's log says what they wait for")
		}
	}
}

// ErrLoading is the cause of the error of Wait after loadWait.
var ErrLoading = errors.New("the consumer groups are not loaded yet")

// roleWait is how long a request waits for this broker to become the coordinator. The broker that has sent the request
// may have seen the election first.
const roleWait = 500 * time.Millisecond

// loadWait is how long a request waits for the groups after a start.
const loadWait = 5 * time.Second

// find returns a group that exists. Its positions include all that any coordinator has acknowledged.
func (c *Coordinator) find(ctx context.Context, name string) (*Group, *errcode.Error) {
	if err := c.stateLog.CheckRole(ctx); err != nil {
		return nil, err
	}
	g, err := c.lookup(ctx, name)
	if err != nil {
		return nil, err
	}
	return g, g.checkStream(ctx)
}

// lookup returns a group that exists. It does not wait for other brokers.
func (c *Coordinator) lookup(ctx context.Context, name string) (*Group, *errcode.Error) {
	if err := c.Wait(ctx); err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if g := c.groups[name]; g != nil {
		return g, nil
	}
	return nil, errUnknown(name)
}

func errUnknown(name string) *errcode.Error {
	return errcode.New(errcode.UnknownGroup, fmt.Sprintf("group %.64s does not exist", name), "GROUP LIST shows what there is; JOIN creates a group")
}

// Create creates a group. It returns GROUP_EXISTS if one of that name exists. Its dead letters need the rights of owner.
func (c *Coordinator) Create(ctx context.Context, name, owner string, set group.Settings) *errcode.Error {
	if err := group.CheckName(name); err != nil {
		return err
	}
	if err := set.CheckFor(name); err != nil {
		return err
	}
	_, created, err := c.ensureGroup(ctx, catalog.Group{Name: name, Settings: set.Text(), Owner: owner})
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
	for _, t := range c.broker.Topics().All() {
		if address.Match(pattern, t.Meta.Name) {
			r.To = append(r.To, address.Address{Topic: []byte(t.Meta.Name), Partition: partition.None, Position: address.Position{Kind: address.Earliest}})
		}
	}
	if len(r.To) > 0 {
		if _, err := c.seek(ctx, r, time.Now().UnixMilli(), true); err != nil {
			c.log.Warn("a new consumer group has no positions yet; its first member sets them", "group", name, "err", err)
		}
	}
}

// ensure returns the group of that name and creates it if necessary.
func (c *Coordinator) ensure(ctx context.Context, name string, set group.Settings) (_ *Group, created bool, _ *errcode.Error) {
	return c.ensureGroup(ctx, catalog.Group{Name: name, Settings: set.Text()})
}

func (c *Coordinator) ensureGroup(ctx context.Context, meta catalog.Group) (_ *Group, created bool, _ *errcode.Error) {
	name := meta.Name
	if g, err := c.find(ctx, name); err == nil || err.Code != errcode.UnknownGroup {
		return g, false, err
	}
	meta.ID = datadir.RandomID()
	if meta.Consumer != nil {
		meta.TopicID = c.streamID(name)
		meta.Volatile = entry.ParseConsumer(meta.Consumer).IsVolatile()
	}
	meta, fault := c.register(ctx, meta)
	if fault != nil {
		return nil, false, fault
	}
	g, err := c.newGroup(meta)
	if err != nil {
		return nil, false, errcode.From(err, errcode.BadSetting)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if other := c.groups[name]; other != nil { // another request was faster
		return other, false, nil
	}
	c.groups[name] = g
	c.changes.Add(1)
	g.begin()
	c.log.Info("consumer group is created", "group", name)
	return g, true, nil
}

// register adds a group to the metadata store, unless it is volatile. It returns the stored one if there is one already.
func (c *Coordinator) register(ctx context.Context, meta catalog.Group) (catalog.Group, *errcode.Error) {
	if meta.Volatile {
		return meta, c.claim(ctx, &meta)
	}
	store, err := c.confirmedStore(ctx)
	if err != nil {
		return meta, errcode.From(err, errcode.MetadataUnavailable)
	}
	fault := c.prepareConsumer(&meta)
	if fault == nil && (meta.Transient || group.IsExtended(meta.Name)) {
		fault = c.broker.Levels().Prepare(broker.KafkaLevel, "group "+meta.Name)
	}
	if fault == nil && meta.Settings["dead_letter"] != "" {
		fault = c.broker.Seals().PrepareLetters()
	}
	if fault == nil && group.IsLong(meta.Name) {
		fault = c.broker.Levels().Prepare(broker.Level7, "a group with such a long name")
	}
	if fault == nil {
		fault = c.claim(ctx, &meta)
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

// claim prepares the creation of a group in this home.
func (c *Coordinator) claim(ctx context.Context, meta *catalog.Group) *errcode.Error {
	first := !c.hasStoredGroup()
	fault := c.home.Claim(ctx, meta.Name)
	if fault == nil && first && !meta.Volatile { // a consumer has the home of its stream, which is always asked
		fault = c.home.Announce(ctx)
	}
	if topic, _, scoped := strings.Cut(meta.Name, ":"); scoped && fault == nil {
		fault = c.readersChange(ctx, topic)
	}
	return fault
}

func (c *Coordinator) hasStoredGroup() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, g := range c.groups {
		if !g.meta.Volatile {
			return true
		}
	}
	return false
}

// confirmedStore returns the metadata store for a change, see Confirm.
func (c *Coordinator) confirmedStore(ctx context.Context) (metadata.Store, error) {
	store, err := c.broker.Metadata(ctx)
	if err != nil {
		return nil, err
	}
	if fault := c.Confirm(ctx); fault != nil {
		return nil, fault
	}
	return store, nil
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
	g, fault := c.find(ctx, name)
	if fault != nil {
		return fault
	}
	store, err := c.confirmedStore(ctx)
	if err != nil {
		return errcode.From(err, errcode.MetadataUnavailable)
	}
	if fault := c.prepareConsumer(&next); fault != nil {
		return fault
	}
	g.admin.Lock()
	defer g.admin.Unlock()
	g.mu.Lock()
	set, meta := g.set, g.meta
	if g.deleted { // another group may have the name now
		fault = g.errDeleted()
	} else if fault = change(&set); fault == nil {
		if meta.Consumer != nil || consumer != nil {
			c.keepFailed(name, &set)
		}
		fault = g.checkAlterLocked(&set)
	}
	g.mu.Unlock()
	if fault == nil && set.Records.DeadLetter != "" {
		fault = c.broker.Seals().PrepareLetters()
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
		meta.TopicID = cmp.Or(meta.TopicID, c.streamID(name))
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
	if now := &g.set.Records; len(g.members) > 0 && (set.Records.Explicit != now.Explicit || set.Records.KeyOrder != now.KeyOrder) {
		return errcode.New(errcode.GroupActive, fmt.Sprintf("ack and order cannot be altered while group %s has members", g.meta.Name), "stop them first")
	}
	return set.CheckFor(g.meta.Name)
}

// Delete deletes a group with its positions. With members it needs force, and ends their membership.
func (c *Coordinator) Delete(ctx context.Context, name string, force bool) *errcode.Error {
	g, fault := c.find(ctx, name)
	if fault != nil {
		return fault
	}
	return g.delete(ctx, func() bool { return !force && len(g.members)+g.kafka.members() > 0 })
}

// leavingTime is how long a deletion waits for subscriptions that have ended.
const leavingTime = 500 * time.Millisecond

// awaitLeaving waits a moment while ended subscriptions are still members, because the server does not know yet that
// their last records were sent.
func (g *Group) awaitLeaving() {
	for late := time.Now().Add(leavingTime); time.Now().Before(late); time.Sleep(time.Millisecond) {
		g.mu.Lock()
		leaving := false
		for _, m := range g.members {
			c, ok := m.(*Consumer)
			leaving = leaving || ok && c.left
		}
		g.mu.Unlock()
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
		store, err = g.coordinator.confirmedStore(ctx)
	}
	if err != nil {
		return errcode.From(err, errcode.MetadataUnavailable)
	}
	g.awaitLeaving()
	if err := g.coordinator.readersChange(ctx, g.topicsRead()...); err != nil {
		return err
	}
	g.admin.Lock()
	defer g.admin.Unlock()
	g.mu.Lock()
	switch {
	case g.deleted: // another group may have the name now
		defer g.mu.Unlock()
		return g.errDeleted()
	case inUse():
		defer g.mu.Unlock()
		return g.errActive()
	}
	g.deleted = true // no new members
	meta, positions := g.meta, catalog.Checkpoint{GroupID: g.meta.ID, Parts: g.checkpointParts}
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
			g.coordinator.log.Warn("the positions of a deleted consumer group remain in the metadata store", "group", meta.Name, "err", err)
		}
	}
	if g.afterDelete(err); err != nil {
		return metadataFailed(meta.Name, "deleted", err)
	}
	c := g.coordinator
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.groups[meta.Name] == g {
		delete(c.groups, meta.Name)
	}
	c.changes.Add(1)
	c.log.Info("consumer group is deleted", "group", meta.Name)
	return nil
}

// afterDelete ends all memberships, or lets the group go on if it could not be deleted.
func (g *Group) afterDelete(err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if err != nil {
		g.deleted = false
		g.scheduleLocked(0)
		if g.share != nil && len(g.members) > 0 {
			g.share.startLocked()
		}
		return
	}
	for id, m := range g.members {
		m.Fence(g.meta.Name, "the group was deleted")
		delete(g.members, id)
	}
	g.expelKafkaLocked(everyone)
	g.stopTimer()
}

// errActive says that the group has members. Some may be away and still have their partitions.
func (g *Group) errActive() *errcode.Error {
	n := max(len(g.members), g.state.Members(), g.kafka.members())
	return errcode.New(errcode.GroupActive, fmt.Sprintf("group %s has %d members", g.meta.Name, n), "stop them, or add force=true")
}

func (g *Group) errDeleted() *errcode.Error {
	return errcode.New(errcode.UnknownGroup, fmt.Sprintf("group %s was just deleted", g.meta.Name), "try again")
}

// openLater opens a partition in the background.
func (c *Coordinator) openLater(t *broker.Topic, id partition.ID) {
	c.tasks.Go(func() { _, _ = t.Partition(id) })
}

// all returns the groups by name.
func (c *Coordinator) all() []*Group {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.SortedFunc(maps.Values(c.groups), func(a, b *Group) int { return strings.Compare(a.meta.Name, b.meta.Name) })
}

// watchTopics updates the groups when topics are created, deleted or grow, until the term ends. At first it looks for
// topics that were deleted before the groups were loaded.
func (c *Coordinator) watchTopics() {
	_, seen, changed, _ := c.broker.Topics().Changed(0)
	gone := make(map[topicRef]bool) // topics that may be deleted
	c.missing(gone, nil)
	for {
		fault := c.DeleteOrphans(c.ctx)
		c.forget(gone)
		for _, g := range c.all() {
			g.keepLetters()
		}
		var retry <-chan time.Time
		if len(gone) > 0 || fault != nil {
			retry = time.After(forgetRetry)
		}
		select {
		case <-changed:
		case <-retry:
			continue
		case <-c.ctx.Done():
			return
		}
		var names []string
		var ok bool
		names, seen, changed, ok = c.broker.Topics().Changed(seen)
		for _, g := range c.all() {
			g.topicsChanged(names, !ok || len(names) == 0)
		}
		if !ok || len(names) > 0 {
			c.missing(gone, names)
		}
	}
}
