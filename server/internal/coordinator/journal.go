package coordinator

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/internal/iolock"
	"github.com/trunkline-mq/trunkline/internal/logio"
	"github.com/trunkline-mq/trunkline/internal/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
)

// topicName is the internal topic with the state of all groups.
const topicName = broker.GroupsTopic

const (
	// snapshotBytes is how much is written before a snapshot of all groups replaces the entries so far.
	snapshotBytes = 16 << 20
	// positionsPerEntry limits the size of most entries.
	positionsPerEntry = 2000
	// positionBytes is how much metadata counts as one more position.
	positionBytes = 100
	// entryBytesMax is enough for the members of a group that reads 100,000 partitions.
	entryBytesMax = 32 << 20
)

// journal stores the state of a coordinator's groups in their partition of __groups.
type journal struct {
	coordinator *Coordinator
	timeout     time.Duration // how long an entry may wait for replicas
	stopped     chan struct{} // closed when run has returned
	written     atomic.Int64  // bytes since the beginning of the last snapshot
	limit       atomic.Int64  // the next snapshot begins when written exceeds this
	busy        atomic.Bool   // a snapshot is being written

	mu   iolock.Mutex
	part *commitlog.Partition // nil: not opened yet

	wake    chan struct{} // one slot: entries are queued
	queueMu sync.Mutex
	queue   []*queued
	pending map[*queued]time.Time // entries without an outcome, and when they were queued
	ended   bool                  // entries are refused
}

// queued is an entry on its way to the log.
type queued struct {
	journal *journal
	record  record.Record
	done    func(*errcode.Error)
}

// Resolved implements commitlog.Completion.
func (q *queued) Resolved(o commitlog.Outcome) { q.journal.finish(q, o.Err) }

// fenced is an entry that is written only within one leadership of this broker.
type fenced struct {
	*queued
	since record.Epoch
}

var _ commitlog.Fenced = fenced{}

// LeaderEpoch implements commitlog.Fenced.
func (f fenced) LeaderEpoch() record.Epoch { return f.since }

func newJournal(c *Coordinator, timeout time.Duration) *journal {
	j := &journal{coordinator: c, timeout: timeout, stopped: make(chan struct{}), wake: make(chan struct{}, 1), pending: make(map[*queued]time.Time)}
	j.limit.Store(snapshotBytes)
	return j
}

// partition returns the partition of __groups, which it creates if necessary.
func (j *journal) partition(ctx context.Context) (*commitlog.Partition, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.part != nil && j.coordinator.Runs() { // before, another broker may have replaced the topic
		return j.part, nil
	}
	t, err := j.coordinator.broker.Groups().Ensure(ctx, j.coordinator.home.ID(), TopicSettings())
	if err != nil {
		return nil, fmt.Errorf("open topic %s: %w", topicName, err)
	}
	p, fault := t.Partition(j.coordinator.home.ID())
	switch {
	case fault == nil:
	case t.Set.Replicas > 1, fault.Code == errcode.MetadataUnavailable: // the log may be intact, here or elsewhere
		return nil, fault
	default:
		return nil, fmt.Errorf("%w: %w", errUnreadable, fault)
	}
	j.part = p
	return p, nil
}

// TopicSettings returns the settings with which __groups is created.
func TopicSettings() setting.Topic {
	set := setting.Defaults()
	set.RetentionTime, set.RetentionBytes, set.SegmentBytes, set.MessageBytes = 0, -1, snapshotBytes, entryBytesMax
	return set
}

// hasSiblings reports whether __groups has several partitions.
func (j *journal) hasSiblings() bool {
	t := j.coordinator.broker.Groups().Topic()
	return t != nil && t.Meta.Partitions > 1
}

// renew replaces the log by an empty one. The partitions of other homes stay, so with several the log must be open.
func (j *journal) renew(ctx context.Context) error {
	if j.hasSiblings() {
		p, err := j.partition(ctx)
		if err == nil {
			_, err = broker.Trim(ctx, p, p.HighWatermark())
		}
		return err
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.part = nil
	_, err := j.coordinator.broker.RenewInternalTopic(ctx, topicName, TopicSettings())
	return err
}

// store stores an entry after the earlier ones. done is called once, possibly before store returns, and must not block.
func (g *Group) store(e entry.Entry, done func(*errcode.Error)) {
	g.coordinator.changes.Add(1)
	if g.meta.Volatile {
		done(nil)
		return
	}
	g.coordinator.journal.enqueue(g.meta.ID, e, done)
}

// enqueue works like Group.store, but does not count as a change.
func (j *journal) enqueue(groupID string, e entry.Entry, done func(*errcode.Error)) {
	e.Version = entry.Version
	value, err := json.Marshal(e)
	if err != nil {
		done(errcode.Wrap(errcode.NotSupported, err, "the group's state cannot be encoded", "report this"))
		return
	}
	j.queueMu.Lock()
	ended := j.ended
	if !ended {
		now := time.Now()
		q := &queued{j, record.Record{Key: []byte(groupID), Value: value, Timestamp: now.UnixMilli()}, done}
		j.queue, j.pending[q] = append(j.queue, q), now
	}
	j.queueMu.Unlock()
	if ended {
		done(j.coordinator.ended())
		return
	}
	select {
	case j.wake <- struct{}{}:
	default: // one is enough
	}
}

// run passes queued entries on to the log until ctx ends. The log may make it wait, and groups must not wait meanwhile.
// The queue needs no limit: a connection may have a limited number of requests without an answer.
func (j *journal) run(ctx context.Context) {
	defer close(j.stopped)
	for {
		select {
		case <-j.wake:
		case <-ctx.Done():
		}
		j.queueMu.Lock()
		all := j.queue
		j.queue, j.ended = nil, ctx.Err() != nil
		ended := j.ended
		j.queueMu.Unlock()
		for _, q := range all {
			if err := j.write(ctx, q); err != nil {
				j.finish(q, err)
			}
		}
		if ended {
			j.abandon()
			return
		}
	}
}

// finish reports the outcome of an entry, unless abandon has done that.
func (j *journal) finish(q *queued, err *errcode.Error) {
	j.queueMu.Lock()
	_, open := j.pending[q]
	delete(j.pending, q)
	j.queueMu.Unlock()
	switch {
	case !open:
		return
	case err != nil && err.Code == errcode.StorageFull: // the log's advice is to trim its own topic
		err = errcode.Wrap(err.Code, err, err.What, "add space, or trim a topic on that disk; trunkline doctor names the largest")
	case err != nil:
		j.coordinator.noteFailure(err)
	case j.coordinator.ended() == ErrMoved: // the entry may depend on an earlier one that has failed
		err = errUnconfirmed
	}
	q.done(err)
}

// abandon ends the wait for replicas, which may never answer.
func (j *journal) abandon() {
	if !j.coordinator.isReplicated() {
		return
	}
	j.queueMu.Lock()
	all := slices.Collect(maps.Keys(j.pending))
	j.queueMu.Unlock()
	for _, q := range all {
		j.finish(q, errUnconfirmed)
	}
}

// flush writes an empty entry and returns its outcome. All earlier entries have theirs by then.
func (j *journal) flush(ctx context.Context) *errcode.Error {
	ctx, cancel := context.WithTimeout(ctx, j.timeout)
	defer cancel()
	stored := make(chan *errcode.Error, 1)
	j.enqueue("", entry.Entry{}, func(err *errcode.Error) { stored <- err })
	select {
	case err := <-stored:
		return err
	case <-ctx.Done():
		return errUnconfirmed
	}
}

// isIdle reports whether all entries have an outcome.
func (j *journal) isIdle() bool {
	j.queueMu.Lock()
	defer j.queueMu.Unlock()
	return len(j.pending) == 0
}

// isOverdue reports whether an entry has had no outcome within the timeout.
func (j *journal) isOverdue() bool {
	j.queueMu.Lock()
	defer j.queueMu.Unlock()
	for _, since := range j.pending {
		if time.Since(since) > j.timeout {
			return true
		}
	}
	return false
}

func (j *journal) write(ctx context.Context, q *queued) *errcode.Error {
	if j.coordinator.ended() == ErrMoved {
		return ErrMoved
	}
	p, err := j.partition(ctx)
	if err != nil {
		return errcode.From(err, errcode.StorageUnavailable)
	}
	var outcome commitlog.Completion = q
	if t := j.coordinator.term.Load(); t != nil {
		outcome = fenced{q, t.since}
	}
	if fault := p.Publish(ctx.Done(), &q.record, outcome); fault != nil {
		return fault
	}
	// Until the groups are loaded, a snapshot would be incomplete.
	if j.written.Add(int64(len(q.record.Value))) > j.limit.Load() && j.coordinator.Runs() && j.busy.CompareAndSwap(false, true) {
		j.coordinator.tasks.Go(func() {
			defer j.busy.Store(false)
			if err := j.snapshot(); err != nil && ctx.Err() == nil {
				j.coordinator.log.Warn("the state of consumer groups was not compacted; will retry", "err", err)
			}
		})
	}
	return nil
}

// snapshot writes the whole state of every group and deletes the entries before it.
func (j *journal) snapshot() error {
	p, err := j.partition(j.coordinator.ctx)
	if err != nil {
		return err
	}
	begin := p.HighWatermark() // later entries stay
	j.written.Store(0)
	all := j.coordinator.all()
	results := make(chan *errcode.Error, len(all))
	for _, g := range all {
		g.mu.Lock()
		g.snapshotLocked(func(err *errcode.Error) { results <- err })
		g.mu.Unlock()
	}
	for range all {
		if fault := <-results; fault != nil {
			return fault
		}
	}
	j.limit.Store(max(snapshotBytes, 2*j.written.Load())) // it has counted the snapshot itself
	_, err = broker.Trim(j.coordinator.ctx, p, begin)
	return err
}

// snapshotLocked stores everything about the group.
func (g *Group) snapshotLocked(done func(*errcode.Error)) {
	for _, c := range g.commits {
		c.inSnapshot = true
	}
	chunks, weight := make([][]entry.Position, 1), 0
	for _, p := range g.state.Positions() {
		if weight >= positionsPerEntry {
			chunks, weight = append(chunks, nil), 0
		}
		weight += 1 + len(p.Metadata)/positionBytes
		chunks[len(chunks)-1] = append(chunks[len(chunks)-1], g.completePosition(p))
	}
	parts := len(chunks)
	first := g.entryLocked(nil, true)
	first.Snapshot, first.Undecided = true, g.undecidedLocked()
	if g.share != nil {
		first.Lost, first.GivenUp, first.Redriven = g.share.lost, g.share.givenUp, g.share.redriven
		first.GivenUpAt = g.share.givenUpAt
	}
	if g.kafka != nil {
		first.Classic = g.kafka.saved
	}
	remaining := parts
	var mu sync.Mutex
	var failed *errcode.Error
	one := func(err *errcode.Error) { // entries of a large group complete one after another
		mu.Lock()
		defer mu.Unlock()
		if failed == nil {
			failed = err
		}
		if remaining--; remaining == 0 {
			done(failed)
		}
	}
	e := first
	for part := 1; part <= parts; part++ {
		if parts > 1 {
			e.Part, e.Parts = part, parts
		}
		e.Positions = chunks[part-1]
		g.store(e, one)
		e = entry.Entry{}
	}
}

// saveLocked stores a change of the group's state. done may be nil.
func (g *Group) saveLocked(s group.Save, done func(*errcode.Error)) {
	g.changed = g.changed || len(s.Positions) > 0
	switch {
	case s.Before:
		done = g.holdLocked()
	case done == nil:
		done = func(err *errcode.Error) {
			if err != nil && g.coordinator.ended() != ErrMoved {
				g.coordinator.log.Error("the state of a consumer group was not stored; after a restart it continues at an earlier position",
					"group", g.meta.Name, "err", err)
			}
		}
	}
	g.store(g.entryLocked(s.Positions, s.Members), done)
}

// holdLocked keeps partitions from being assigned until a change is stored. The caller passes the result to the
// journal.
func (g *Group) holdLocked() func(*errcode.Error) {
	g.storing++
	return func(err *errcode.Error) {
		time.AfterFunc(0, func() { // the journal must not wait for the group
			g.mu.Lock()
			g.storing--
			if err != nil {
				g.unstored = true
				g.scheduleLocked(storeRetry)
			}
			g.mu.Unlock()
			if err == nil {
				g.tick()
			}
		})
	}
}

// topicsLocked returns the topics and patterns that members read, each once.
func (g *Group) topicsLocked() []string {
	all := make(map[string]bool)
	for _, patterns := range g.patterns {
		for _, p := range patterns {
			all[p] = true
		}
	}
	return slices.Sorted(maps.Keys(all))
}

func (g *Group) entryLocked(positions []group.Position, members bool) entry.Entry {
	e := entry.Entry{}
	for _, p := range positions {
		e.Positions = append(e.Positions, g.completePosition(g.state.Stored(p.Partition)))
	}
	if members {
		list := []entry.Member{}
		for _, m := range g.state.StaticMembers() {
			one := entry.Member{ID: m.ID, User: m.User, Topics: m.Patterns, SessionMS: m.Session.Milliseconds(), Partitions: []entry.Place{}}
			for _, p := range m.Partitions {
				one.Partitions = append(one.Partitions, entry.Place{Topic: p.Topic, Partition: p.ID})
			}
			list = append(list, one)
		}
		e.Members, e.Generation, e.Topics = &list, int64(g.state.Generation()), g.topicsLocked()
	}
	return e
}

// completePosition returns an entry that replaces earlier ones about its partition.
func (g *Group) completePosition(p group.StoredPosition) entry.Position {
	e := g.entryPosition(p)
	if g.share != nil {
		g.share.completeLocked(&e)
	}
	return e
}

func (g *Group) entryPosition(p group.StoredPosition) entry.Position {
	e := entry.Position{Place: entry.Place{Topic: p.Topic, Partition: p.ID}, TopicID: p.TopicID, Next: p.Next, Skipped: p.Skipped, Note: p.Note}
	if g.share != nil && len(g.share.delays) > 0 {
		if until := g.share.delays[entry.LogID{TopicID: p.TopicID, ID: p.ID}]; time.Until(until) > 0 {
			e.Delay = until.UnixMilli()
		}
	}
	if t := g.coordinator.broker.Topics().Lookup([]byte(p.Topic)); t != nil && int(p.ID) < len(t.Meta.Epochs) {
		e.Epoch = g.epochLocked(t, p.Partition)
		if t.Meta.Store() != catalog.DefaultStore {
			if log, _ := t.Open(p.ID); log != nil && log.InMemory() {
				e.End = log.HighWatermark()
			}
		}
	}
	return e
}

// load reads the state of all groups, by group id.
func (j *journal) load(ctx context.Context) (map[string]*entry.State, error) {
	p, err := j.partition(ctx)
	if err != nil {
		return nil, err
	}
	all := make(map[string]*entry.State)
	from := cursor.New(p, p.Log().Stats().LogStart)
	defer from.Release()
	end := p.HighWatermark()
	for {
		var r record.Record
		offset, ok, err := from.Record(ctx, end, &r)
		var damage *logio.CorruptError
		switch {
		case errors.As(err, &damage):
			j.coordinator.log.Error("the state of consumer groups is damaged; groups may continue at an earlier position", "offset", int64(damage.Offset), "err", err)
			from.Skip(ctx)
			continue
		case err != nil:
			return nil, fmt.Errorf("read %s: %w", topicName, err)
		case !ok:
			return all, nil
		}
		j.written.Add(int64(len(r.Value)))
		var e entry.Entry
		if err := json.Unmarshal(r.Value, &e); err != nil || e.Version < 1 {
			return nil, fmt.Errorf("%w: record %d is no entry: %w", errUnreadable, offset, err)
		}
		if e.Version > entry.Version {
			return nil, fmt.Errorf("read %s: record %d has version %d, and this server knows %d; start a newer server", topicName, offset, e.Version, entry.Version)
		}
		s := all[string(r.Key)]
		if s == nil {
			s = &entry.State{}
			all[string(r.Key)] = s
		}
		s.Apply(e)
	}
}

// restore sets the state of a group that was just created from metadata.
func (g *Group) restore(s *entry.State) {
	g.mu.Lock()
	defer g.mu.Unlock()
	positions := make([]group.StoredPosition, 0, len(s.Positions))
	for _, p := range s.Positions {
		positions = append(positions, p)
	}
	g.state.Restore(time.Now(), s.Generation, positions, s.Members)
	if s.Classic != nil {
		g.kafka = newKafkaGroup(s.Classic)
		g.runKafkaLocked()
	}
	g.restored, g.ends = make(map[group.Partition]bool), s.Ends
	if g.coordinator.broker.InCluster() {
		g.epochs = s.Epochs
	}
	for _, p := range positions {
		if t := g.coordinator.broker.Topics().Lookup([]byte(p.Topic)); t == nil || t.Set.Replicas > 1 || t.Set.Sync != setting.SyncBatch || s.Ends[p.Partition] > 0 {
			g.restored[p.Partition] = true
		}
	}
	if g.sharesRecords() {
		g.share.restore(positions, s)
	} else if s.Lost > 0 || len(s.Delays) > 0 {
		g.share = newSharing(g)
		g.share.lost, g.share.delays = s.Lost, s.Delays
	}
	if len(s.Topics) > 0 && !g.sharesRecords() {
		g.patterns = map[string][]string{"": s.Topics}
		for _, t := range g.coordinator.broker.Topics().All() { // created while the groups were not loaded
			if _, ok := g.state.Next(group.Partition{Topic: t.Meta.Name}); !ok && g.set.Start == group.Latest && g.readsLocked(t.Meta.Name) {
				g.noteCreatedLocked(t.Meta.ID)
			}
		}
	}
	for _, p := range s.Undecided {
		if at := (group.Partition{Topic: p.Topic, ID: p.Partition}); s.Positions[at].TopicID == "" {
			if g.undecided == nil {
				g.undecided = make(map[group.Partition]bool)
			}
			g.undecided[at] = true
			g.noteTopicLocked(p.Topic, 0)
		}
	}
	if len(s.Members) > 0 {
		if g.patterns == nil {
			g.patterns = make(map[string][]string)
		}
		for _, m := range s.Members {
			g.patterns[m.ID] = m.Patterns
		}
		g.stale = true
		g.scheduleLocked(0)
	}
}
