package replication

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/internal/system/wake"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/peer"
	"github.com/trunkline-mq/trunkline/server/internal/placement"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// Options configure a Manager.
type Options struct {
	Broker      int32
	Incarnation int64 // the first of this process
	Data        *datadir.Dir
	Timing
	Store  func(ctx context.Context) (metadata.Store, error)
	Lost   func() bool                   // the store has gone back, so the revisions that others have read mean nothing
	Link   func(broker int32) *peer.Link // for replication; nil result: the broker is not known
	Remote func(p storage.Partition) commitlog.Remote
	// HasProcess reports whether a broker without a session still runs, as a paused or starting broker does.
	HasProcess func(ctx context.Context, broker int32) bool
	// SaveCopy returns nil when the broker's copy of the metadata has all earlier changes.
	SaveCopy      func(ctx context.Context) error
	Meshes        func() []*peer.Mesh    // all connections with other brokers
	IsConnected   func() bool            // with all running brokers; otherwise this one gets no leadership for balance
	Survey        func() *replica.Survey // nil result: no disk is slow; see Manager.Resurvey
	FollowerFetch bool                   // Kafka's clients may read from followers
	Logger        *slog.Logger
}

// Timing has the configured times that replication depends on.
type Timing struct {
	LagMax  time.Duration // see replica.Settings
	Session time.Duration // of brokers in the metadata store
	Silence time.Duration // after which a broker is presumed dead; 0: never
	Publish time.Duration // time limit of a publish
}

// Topic is a topic that the broker serves.
type Topic struct {
	ID          string
	MinInSync   int
	Log         logdir.Settings
	Sticky      bool                 // a change of its leader is expensive, so it is not made for balance
	Assignments []catalog.Assignment // one for each partition
	// IsUnfit reports whether this broker would be a poor leader, so that it gets no leadership for balance. It may be nil.
	IsUnfit func() bool
	// Partition returns a partition, or nil while its only replica is here and is not open.
	Partition func(id int) *commitlog.Partition
	OpenLog   func(ctx context.Context, p storage.Partition, o logdir.OpenOptions) (commitlog.Log, *storage.Cut, error)
	DeleteLog func(ctx context.Context, p storage.Partition) error
}

// isLazy reports whether records are acknowledged before they are synced.
func (t *Topic) isLazy() bool { return t.Log.Sync.Mode != logdir.SyncBatch }

// has reports whether a topic, which may be nil, has a partition.
func (t *Topic) has(partition int) bool { return t != nil && partition < len(t.Assignments) }

// Manager runs the replicated partitions of one broker. It is safe for concurrent use.
type Manager struct {
	opt          Options
	log          *slog.Logger
	assignments  *assignments
	checkpoint   *checkpoint
	opening      chan struct{} // has an element for each log that is being opened
	throttle     throttle
	due          due
	presumedDead presumedDead

	session atomic.Pointer[session]
	live    atomic.Pointer[liveSet]
	series  electionSeries

	changing iolock.Mutex // held while parts are added or removed
	mu       sync.Mutex
	topics   map[string]*Topic // by id
	parts    map[catalog.PartID]*part
	listed   []*part          // the values of parts; nil: some were removed
	census   placement.Census // of topics

	ctx    context.Context // ends with Close
	cancel context.CancelFunc
	tasks  sync.WaitGroup
}

// due says which periodic work has something to do.
type due struct {
	tick, ticks              atomic.Bool // of the partitions that do not rest; of all
	save                     atomic.Bool
	reviews, moves, balances partSet
	probe                    wake.Signal // see Manager.probeDisk
	review, move, balance    wake.Signal // wake the work on these sets
}

// session is the registration of this broker.
type session struct {
	self  replica.Incarnation // the zero value: it is not registered yet
	lease time.Time
}

// liveSet has the incarnations of the registered brokers.
type liveSet map[int32]int64

func newLiveSet(live []catalog.LiveBroker) liveSet {
	s := make(liveSet, len(live))
	for _, b := range live {
		s[b.ID] = b.Incarnation
	}
	return s
}

func (s liveSet) has(one replica.Incarnation) bool {
	return one.Number > 0 && s[one.Broker] == one.Number
}

func sleep(ctx context.Context, d time.Duration) bool { return backoff.Sleep(ctx, d) == nil }

// openParallel is the number of logs that are opened concurrently.
const openParallel = 32

// New returns a manager without topics.
func New(o Options) (*Manager, error) {
	saved, err := loadCheckpoint(o.Data, o.Logger)
	if err != nil {
		return nil, err
	}
	m := &Manager{
		opt: o, log: o.Logger, checkpoint: saved, opening: make(chan struct{}, openParallel),
		due:    due{move: make(wake.Signal, 1), review: make(wake.Signal, 1), balance: make(wake.Signal, 1), probe: make(wake.Signal, 1)},
		topics: make(map[string]*Topic), parts: make(map[catalog.PartID]*part),
	}
	m.assignments = newAssignments(o.Store, m.assigned, o.Logger)
	m.assignments.led.broker = o.Broker
	m.presumedDead.due, m.presumedDead.since = make(wake.Signal, 1), make(map[replica.Incarnation]time.Time)
	m.session.Store(&session{})
	m.live.Store(&liveSet{})
	m.ctx, m.cancel = context.WithCancel(context.Background())
	return m, nil
}

// Start starts the background work. The topics that existed at the start of the broker must be set.
func (m *Manager) Start() {
	m.checkpoint.forgetLoaded()
	m.save() // the file may have a topic whose deletion the last process has missed, and the next topic can have its name
	for _, task := range []func(context.Context){m.assignments.watch, m.assignments.writeAll, m.gossip, m.tick,
		m.detectSilence, m.electEarly, m.move, m.balance, m.scrub, m.restoreFiles, m.pollCleaned, m.saveRegularly, m.probeDisk} {
		m.tasks.Go(func() { task(m.ctx) })
	}
}

// Close ends all work and closes the logs.
func (m *Manager) Close() {
	m.cancel()
	m.tasks.Wait()
	all := m.allParts()
	intact := stopAll(all)
	if err := m.checkpoint.close(all, intact); err != nil {
		m.log.Warn("the state of the replicas was not saved", "err", err)
	}
}

// Registered reports that an incarnation of this broker is certainly registered until a time.
func (m *Manager) Registered(incarnation int64, lease time.Time) {
	self := replica.Incarnation{Broker: m.opt.Broker, Number: incarnation}
	if m.session.Swap(&session{self, lease}).self != self {
		// All brokers open their logs in the same order, so that few replicas wait for each other after a common start.
		for _, p := range slices.SortedFunc(slices.Values(m.allParts()), compareParts) {
			p.wake.Raise()
		}
	}
}

func compareParts(a, b *part) int {
	return cmp.Or(cmp.Compare(a.id.TopicID, b.id.TopicID), cmp.Compare(a.id.Partition, b.id.Partition))
}

// IsRegistered reports whether this broker has a lease, and is among those of SetLive.
func (m *Manager) IsRegistered() bool { return m.isLeased() && m.lives(m.self()) }

// SetLive reports the registered brokers.
func (m *Manager) SetLive(live []catalog.LiveBroker) {
	m.live.Store(new(newLiveSet(live)))
	m.due.ticks.Store(true)
	m.due.move.Raise()
	m.requestReview(m.allParts()...)
}

func (m *Manager) self() replica.Incarnation          { return m.session.Load().self }
func (m *Manager) isLeased() bool                     { return time.Now().Before(m.session.Load().lease) }
func (m *Manager) lives(one replica.Incarnation) bool { return m.live.Load().has(one) }

// reaches reports whether there is a connection to another broker.
func (m *Manager) reaches(broker int32) bool {
	l := m.opt.Link(broker)
	return l != nil && l.Down() == nil
}

// SetTopic adds a topic or replaces its description. Call it before clients can use new partitions.
func (m *Manager) SetTopic(t *Topic) error {
	m.changing.Lock()
	defer m.changing.Unlock()
	m.mu.Lock()
	m.topics[t.ID] = t
	m.mu.Unlock()
	var errs []error
	for i, a := range t.Assignments {
		id := catalog.PartID{TopicID: t.ID, Partition: i}
		m.assignments.note(id, a)
		m.recount(id)
		m.due.moves.add(id)
		if p := m.part(id); p != nil {
			errs = append(errs, p.alter(t))
			m.requestReview(p)
		} else {
			m.addPartLocked(t, id)
		}
	}
	m.due.move.Raise()
	return errors.Join(errs...)
}

// addPartLocked begins to run a partition if it has several replicas. The caller holds Manager.changing.
func (m *Manager) addPartLocked(t *Topic, id catalog.PartID) {
	a, _ := m.assignments.get(id)
	served := t.Partition(id.Partition)
	if !a.IsReplicated() || served == nil {
		return
	}
	p := newPart(m, t, served, a)
	m.mu.Lock()
	m.parts[id] = p
	if m.listed != nil {
		m.listed = append(m.listed, p)
	}
	m.mu.Unlock()
	p.reassign()
	p.endRest()
	m.requestReview(p)
}

// RemoveTopic closes the replicas of a deleted topic.
func (m *Manager) RemoveTopic(topicID string) {
	m.changing.Lock()
	defer m.changing.Unlock()
	var removed []*part
	m.mu.Lock()
	for i := 0; m.topics[topicID].has(i); i++ {
		id := catalog.PartID{TopicID: topicID, Partition: i}
		if p := m.parts[id]; p != nil {
			removed = append(removed, p)
			delete(m.parts, id)
			m.listed = nil
			m.due.reviews.remove(id)
			m.due.save.Store(true)
		}
	}
	delete(m.topics, topicID)
	m.census.Remove(topicID)
	m.mu.Unlock()
	stopAll(removed)
	if slices.ContainsFunc(removed, m.checkpoint.hasRecords) {
		m.save() // the file has names, and the next topic can have the same
	}
}

// Assignment returns the newest known assignment of a partition.
func (m *Manager) Assignment(id catalog.PartID) (catalog.Assignment, bool) {
	return m.assignments.get(id)
}

// Moving returns the partitions for which Assignment returns a target, in no particular order. Their topics may be deleted.
func (m *Manager) Moving() []catalog.PartID { return m.assignments.listMoving() }

// OnTruncation sets the function that is called after each unclean election. It must not block.
func (m *Manager) OnTruncation(call func(topicID string)) {
	m.assignments.mu.Lock()
	defer m.assignments.mu.Unlock()
	m.assignments.truncated = call
}

// OnAssignment makes the manager call assigned after each change of an assignment. Call it before Start. assigned must not
// block.
func (m *Manager) OnAssignment(assigned func(topicID string)) {
	m.assignments.assigned.Store(&assigned)
}

// OnElection makes the manager call elected when this broker begins to lead a partition that had a leader before. Call it
// before Start. elected must not block.
func (m *Manager) OnElection(elected func(topicID string, id partition.ID)) {
	m.assignments.elected.Store(&elected)
}

// BeforeHandover makes the manager call prepare while this broker can still write to a partition that it is about to hand
// over, and undo if it then remains the leader. prepare may wait for a few seconds.
func (m *Manager) BeforeHandover(prepare func(topicID string, id partition.ID) (undo func())) {
	m.assignments.handing.Store(&prepare)
}

// StoppedInOrder reports whether the previous process of this broker synced all its logs when it stopped.
func (m *Manager) StoppedInOrder() bool { return m.checkpoint.wasClean }

// Note makes an assignment known that this broker has just stored.
func (m *Manager) Note(id catalog.PartID, a catalog.Assignment) { m.assignments.note(id, a) }

// assigned is called when a partition has a new assignment.
func (m *Manager) assigned(id catalog.PartID) {
	m.recount(id)
	p := m.part(id)
	if p != nil {
		p.reassign()
		m.requestReview(p)
	}
	if a, _ := m.assignments.get(id); p == nil || isMoving(a) {
		m.due.moves.add(id)
		m.due.move.Raise()
	}
}

func (m *Manager) part(id catalog.PartID) *part {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.parts[id]
}

// allParts returns a slice that must not be changed.
func (m *Manager) allParts() []*part {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.listed == nil {
		m.listed = slices.Collect(maps.Values(m.parts))
	}
	return m.listed
}
