package coordinator

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
)

// Group is a running group. Its methods do what concerns several of its parts.
//
// Each part owns its state, and uses the core and the parts that are listed before it. All share the lock of the core,
// because one entry stores members, positions and progress as of one moment.
type Group struct {
	groupCore
	positions positionSet
	topics    topicSet
	native    nativeMembers
	pending   pendingSet
	kinds     memberKinds // native, and each other kind that has used the group

	sender    *sender        // nil until ensureSenderLocked; it exists if delivered or progress returns a partition
	delivered deliveryState  // the sender, or noDeliveries
	delivery  deliveryEvents // the sender, or noDeliveries

	admin    iolock.Mutex // held during changes of the metadata, without mu
	registry *registry
}

// groupCore is what all parts of a group need: its lock, identity, settings, state machine and timer.
type groupCore struct {
	env      *environment
	effects  groupEffects
	share    group.Share // set.Share, which does not change
	progress progress    // follows from share
	dispatch dispatcher  // follows from share
	damage   string      // see damage.go; empty: the group is intact

	mu        sync.Mutex
	meta      catalog.Group // its name and id do not change
	set       group.Settings
	state     *group.Group
	timer     *time.Timer
	nextTick  time.Time // when timer fires; zero: it does not
	idleFrom  time.Time // when the last member left
	inherited bool      // the group was created in an earlier term
	deleted   bool
	room      groupRoom

	isCopiable bool        // immutable
	isStamped  atomic.Bool // the group has not changed since it got its stamp
	stamp      uint64      // see changeStamps
}

// groupEffects is what a part may cause in the whole group. Group implements it.
type groupEffects interface {
	runLocked(effects []group.Effect)
	entryLocked(positions []group.Position, members bool) entry.Entry
	snapshotLocked(done func(*errcode.Error))
	markUnindexedLocked()
	ensureSenderLocked() *sender
	tick()
}

func (r *registry) newGroup(meta catalog.Group) *Group {
	set, damage := loadSettings(&meta)
	if meta.Consumer != nil {
		r.env.keepFailed(meta.Name, &set)
	}
	g := &Group{registry: r}
	g.groupCore = groupCore{env: r.env, effects: g, meta: meta, set: set, share: set.Share, state: group.New(), idleFrom: time.Now()}
	g.isCopiable = isCopiable(&meta)
	g.damage = damage
	g.positions = positionSet{group: &g.groupCore, staged: &g.pending}
	g.topics = topicSet{group: &g.groupCore, positions: &g.positions}
	g.native = nativeMembers{group: &g.groupCore, topics: &g.topics}
	g.native.kafka = kafkaMembers{group: &g.groupCore, topics: &g.topics}
	g.kinds = memberKinds{&g.native}
	g.chooseProgress()
	return g
}

// chooseProgress decides how a new group tracks its progress and dispatches its records.
func (g *Group) chooseProgress() {
	if !g.sharesRecords() {
		g.progress = offsetProgress{&g.topics}
		g.dispatch = toOwner{}
		g.delivered = noDeliveries{&g.positions}
		g.delivery = noDeliveries{&g.positions}
		return
	}
	g.progress = recordProgress{g.ensureSenderLocked()}
	g.dispatch = toAnyMember{}
	if pattern, ok := g.progress.fixedPattern(); ok {
		g.topics.patterns = map[string][]string{"": {pattern}} // topics that are created before the first member comes are read, too
	}
}

// ensureSenderLocked returns the sender, and creates it if necessary. Most groups that share partitions never need it.
func (g *Group) ensureSenderLocked() *sender {
	if !g.hasSenderLocked() {
		g.sender = newSender(&g.groupCore, &g.positions, &g.topics, &g.native)
		g.room.delivers = true
		g.delivered = g.sender
		g.delivery = g.sender
	}
	return g.sender
}

// hasSenderLocked reports whether the group shares records, or has had a queue subscription.
func (g *Group) hasSenderLocked() bool { return g.sender != nil }

// sharesRecords reports whether each record goes to any member. Otherwise each partition belongs to one member.
// Apart from chooseProgress, use it only to refuse a request. Other differences belong in progress or dispatcher.
func (g *groupCore) sharesRecords() bool { return g.share == group.ShareRecords }

// begin starts the time after which a group without members is deleted. Call it when the coordinator has the group.
func (g *Group) begin() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.inherited && g.delivered.statusLocked().isPulled { // clients may work on records of the last term
		g.idleFrom = g.idleFrom.Add(min(g.set.Records.AckWait, group.Forever))
	}
	if g.set.Inactive > 0 {
		g.scheduleLocked(min(g.set.Inactive, group.Forever))
	}
	if g.meta.Transient || g.delivered.statusLocked().hasDeadline {
		g.scheduleLocked(0)
	}
}

// stepLocked applies an event and carries out its effects. An event that fails has none.
func (g *groupCore) stepLocked(now time.Time, e group.Event) {
	effects, _ := g.state.Step(now, e)
	g.recountLocked()
	g.effects.runLocked(effects)
}

// runLocked carries out effects.
func (g *Group) runLocked(effects []group.Effect) {
	for _, e := range effects {
		switch e := e.(type) {
		case group.Assign:
			if m := g.native.members[e.Member]; m != nil {
				m.Assign(g.meta.Name, e.Generation, g.startsLocked(m, e.Positions))
			}
		case group.Revoke:
			if m := g.native.members[e.Member]; m != nil {
				m.Revoke(g.meta.Name, e.Generation, e.Partitions)
			}
		case group.Fence:
			if m := g.native.members[e.Member]; m != nil {
				m.Fence(g.meta.Name, e.Reason)
				g.native.removeLocked(e.Member)
			}
		case group.Save:
			g.saveLocked(e, nil)
		}
	}
}

// put sets a key in a map, and allocates the map if necessary. Most maps of an idle group stay nil.
func put[K comparable, V any](m *map[K]V, key K, value V) {
	if *m == nil {
		*m = make(map[K]V)
	}
	(*m)[key] = value
}
