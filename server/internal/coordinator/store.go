package coordinator

import (
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/internal/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
)

// store stores an entry after the earlier ones. done is called once, possibly before store returns, and must not block.
func (g *Group) store(e entry.Entry, done func(*errcode.Error)) {
	g.env.changes.Add(1)
	if g.meta.Volatile {
		done(nil)
		return
	}
	e.Version = entry.Version
	value, err := json.Marshal(e)
	if err != nil {
		done(errcode.Wrap(errcode.NotSupported, err, "the group's state cannot be encoded", "report this"))
		return
	}
	g.env.stateLog.Append(g.meta.ID, value, done)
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
			if err != nil && g.env.stateLog.Ended() != ErrMoved {
				g.env.log.Error("the state of a consumer group was not stored; after a restart it continues at an earlier position",
					"group", g.meta.Name, "err", err)
			}
		}
	}
	g.store(g.entryLocked(s.Positions, s.Members), done)
}

// holdLocked keeps partitions from being assigned until a change is stored. The caller passes the result to the
// state log.
func (g *Group) holdLocked() func(*errcode.Error) {
	g.storing++
	return func(err *errcode.Error) {
		time.AfterFunc(0, func() { // the state log must not wait for the group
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
	if t := g.env.broker.Topics().Lookup([]byte(p.Topic)); t != nil && int(p.ID) < len(t.Meta.Epochs) {
		e.Epoch = g.epochLocked(t, p.Partition)
		if t.Meta.Store() != catalog.DefaultStore {
			if log, _ := t.Open(p.ID); log != nil && log.InMemory() {
				e.End = log.HighWatermark()
			}
		}
	}
	return e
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
	if g.env.broker.InCluster() {
		g.epochs = s.Epochs
	}
	for _, p := range positions {
		if t := g.env.broker.Topics().Lookup([]byte(p.Topic)); t == nil || t.Set.Replicas > 1 || t.Set.Sync != setting.SyncBatch || s.Ends[p.Partition] > 0 {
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
		for _, t := range g.env.broker.Topics().All() { // created while the groups were not loaded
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
