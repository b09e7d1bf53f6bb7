package coordinator

import (
	"encoding/json"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
)

// positionsPerEntry limits the weight of most entries.
const positionsPerEntry = 2000

// store stores an entry after the earlier ones. done is called once, possibly before store returns, and must not block.
// The group must be locked.
func (g *groupCore) store(e entry.Entry, done func(*errcode.Error)) {
	g.noteChange()
	g.recountLocked()
	g.effects.markUnindexedLocked()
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

// saveLocked stores a change of the group's state. done may be nil.
func (g *Group) saveLocked(s group.Save, done func(*errcode.Error)) {
	g.positions.changed = g.positions.changed || len(s.Positions) > 0
	switch {
	case s.Before:
		done = g.positions.holdLocked()
	case done == nil:
		done = func(err *errcode.Error) {
			if err != nil && g.env.stateLog.Ended() != ErrMoved {
				g.env.log.Error("the state of a consumer group was not stored; after a restart it continues at an earlier offset",
					"group", g.meta.Name, "err", err)
			}
		}
	}
	g.store(g.entryLocked(s.Positions, s.Members), done)
}

func (g *Group) entryLocked(positions []group.Position, members bool) entry.Entry {
	e := entry.Entry{}
	for _, p := range positions {
		e.Positions = append(e.Positions, g.delivered.completeEntryLocked(g.state.Stored(p.Partition)))
	}
	if members {
		g.native.snapshotLocked(&e)
	}
	return e
}

// snapshotLocked stores everything about the group.
func (g *Group) snapshotLocked(done func(*errcode.Error)) {
	for _, c := range g.positions.commits {
		c.inSnapshot = true
	}
	chunks := make([][]entry.Position, 1)
	weight := 0
	for _, p := range g.state.Positions() {
		for _, part := range g.delivered.completeEntryLocked(p).Split() {
			if weight >= positionsPerEntry {
				chunks = append(chunks, nil)
				weight = 0
			}
			weight += part.Weight()
			chunks[len(chunks)-1] = append(chunks[len(chunks)-1], part)
		}
	}
	parts := len(chunks)
	first := entry.Entry{Snapshot: true, Undecided: g.topics.undecidedLocked()}
	g.pending.snapshotLocked(&first)
	for _, kind := range g.kinds {
		kind.snapshotLocked(&first)
	}
	g.delivered.snapshotLocked(&first)
	remaining := parts
	var mu sync.Mutex
	var failed *errcode.Error
	one := func(err *errcode.Error) { // entries of a large group complete one after another
		mu.Lock()
		defer mu.Unlock()
		if failed == nil {
			failed = err
		}
		remaining--
		if remaining == 0 {
			done(failed)
		}
	}
	e := first
	for part := 1; part <= parts; part++ {
		if parts > 1 {
			e.Part = part
			e.Parts = parts
		}
		e.Positions = chunks[part-1]
		g.store(e, one)
		e = entry.Entry{}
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
	g.native.kafka.restoreLocked(s)
	if g.kinds.statusLocked().detached {
		g.registry.joined.add(g)
	}
	if s.Classic != nil {
		g.classicLocked().restoreLocked(s.Classic)
	}
	g.positions.restoreLocked(s)
	g.progress.restoreLocked(positions, s)
	g.topics.restoreLocked(s)
	g.restorePendingLocked(s)
}
