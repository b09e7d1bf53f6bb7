package coordinator

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/internal/setting"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/source"
)

const (
	// gatherTime is the least time between two assignments, so that members that join together cause one.
	gatherTime = 50 * time.Millisecond
	// startRetry is the pause before a topic is looked at again whose partitions are offline.
	startRetry = time.Second
	// storeRetry is the pause before a start position is stored again, for example while the disk is full.
	storeRetry = time.Second
	// checksPerSession is how often a member's silence is checked. After the first check it gets a PING.
	checksPerSession = 4
)

// scheduleLocked has the group looked after within d. An earlier appointment stays.
func (g *groupCore) scheduleLocked(d time.Duration) {
	if d < 0 || g.deleted || g.env.ctx.Err() != nil {
		return
	}
	at := time.Now().Add(max(d, gatherTime))
	if !g.next.IsZero() && !at.Before(g.next) {
		return
	}
	g.next = at
	if g.timer == nil {
		g.timer = time.AfterFunc(time.Until(at), g.effects.tick)
	} else {
		g.timer.Reset(time.Until(at))
	}
}

func (g *groupCore) stopTimer() {
	if g.timer != nil {
		g.timer.Stop()
	}
}

// tick looks after the group: it checks the members, computes the assignment and deletes an unused group.
func (g *Group) tick() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.deleted || g.env.ctx.Err() != nil {
		return
	}
	now := time.Now()
	g.next = time.Time{}
	for _, kind := range g.kinds {
		kind.tickLocked(now)
	}
	if g.topics.hasChangesLocked() {
		g.followTopicsLocked(now)
	}
	if g.positions.unstored && g.positions.storing == 0 {
		g.positions.unstored = false
		g.snapshotLocked(g.positions.holdLocked())
	}
	if g.positions.storing > 0 {
		return // the end of storing continues here
	}
	if g.awaitsCommitLocked() {
		g.scheduleLocked(0)
		return
	}
	if g.share != nil {
		g.share.tickLocked()
	}
	before := g.state.Generation()
	effects, _ := g.state.Step(now, group.Tick{}) // cannot fail
	g.runLocked(effects)
	if g.state.Generation() != before {
		g.logMoves(effects)
	}
	if end := g.state.Deadline(); !end.IsZero() {
		g.scheduleLocked(time.Until(end))
	}
	for _, session := range g.native.sessions {
		g.scheduleLocked(session.timeout / checksPerSession)
	}
	g.expireLocked(now)
}

// tickLocked ends the membership of clients that are silent for longer than their session.
func (n *nativeMembers) tickLocked(now time.Time) {
	for _, id := range slices.Sorted(maps.Keys(n.members)) {
		m, session := n.members[id], n.sessions[id].timeout
		switch idle := m.Idle(now); {
		case idle >= session:
			n.expelLocked(id, now, "the client was silent for longer than its session of "+address.FormatDuration(session))
		case idle >= session/checksPerSession:
			m.Ping()
		}
	}
}

// transientTime is how long a transient group exists without members and positions.
const transientTime = time.Minute

// lifeLeftLocked returns how long the group exists if it stays unused. It returns false if it does not expire.
func (g *Group) lifeLeftLocked(now time.Time) (_ time.Duration, expires bool) {
	life := g.set.Inactive
	if g.meta.Transient && !g.state.HasPositions() {
		if life = transientTime; g.inherited && !g.kinds.wasUsedLocked() { // restarts must not prolong it
			life = 0
		}
	} else if life == 0 {
		return 0, false
	}
	return life - now.Sub(g.idleFrom), g.kinds.statusLocked().active == 0
}

// expireLocked deletes a group that had no members for too long.
func (g *Group) expireLocked(now time.Time) {
	if _, expires := g.lifeLeftLocked(now); !expires {
		return
	}
	if g.share != nil && g.share.isBusyLocked(now) {
		g.idleFrom = now
	}
	env := g.env
	name := g.meta.Name
	if left, _ := g.lifeLeftLocked(now); left > 0 || !env.stateLog.Runs() { // Restore may be about to set its positions
		g.scheduleLocked(max(left, 0))
		return
	}
	env.log.Info("consumer group has had no members for too long", "group", name, "idle", now.Sub(g.idleFrom).Round(time.Second).String())
	used := func() bool {
		left, expires := g.lifeLeftLocked(time.Now())
		return !expires || g.meta.Transient && left > 0
	}
	env.tasks.Go(func() {
		if err := g.delete(env.ctx, used); err != nil { // not by name: that may be another group now
			env.log.Warn("inactive consumer group was not deleted; will retry", "group", name, "err", err)
			g.mu.Lock()
			defer g.mu.Unlock()
			g.scheduleLocked(time.Minute)
		}
	})
}

// runLocked carries out effects.
func (g *Group) runLocked(effects []group.Effect) {
	for _, e := range effects {
		switch e := e.(type) {
		case group.Assign:
			if m := g.native.members[e.Member]; m != nil {
				m.Assign(g.meta.Name, e.Generation, g.aboveLogStartLocked(e.Positions))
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

// logMoves logs a rebalance.
func (g *Group) logMoves(effects []group.Effect) {
	assigned, revoked := 0, 0
	for _, e := range effects {
		switch e := e.(type) {
		case group.Assign:
			assigned += len(e.Positions)
		case group.Revoke:
			revoked += len(e.Partitions)
		}
	}
	g.env.log.Info("consumer group is rebalanced", "group", g.meta.Name, "generation", int64(g.state.Generation()), "members", len(g.native.members),
		"assigned", assigned, "revoked", revoked)
}

// topicsChanged notes that topics were created or deleted, or that others have changed.
func (g *Group) topicsChanged(names []string, others bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.topics.patterns) == 0 {
		return
	}
	if others && len(g.native.members) > 0 {
		g.topics.stale = true
		g.scheduleLocked(0)
	}
	for _, name := range names {
		if !g.topics.readsLocked(name) {
			continue
		}
		g.topics.noteTopicLocked(name, 0)
		if t := g.env.broker.Topics().Lookup([]byte(name)); t != nil {
			g.topics.noteCreatedLocked(t.Meta.ID)
		}
	}
}

// noteCreatedLocked has a topic read from its first record.
func (ts *topicSet) noteCreatedLocked(topicID string) {
	put(&ts.created, topicID, true)
}

// readsLocked reports whether a member reads a topic, or did so before the last one left.
func (ts *topicSet) readsLocked(name string) bool {
	if name == ts.group.set.Records.DeadLetter { // a pattern must not select the group's own dead letters
		return false
	}
	if ts.group.hasLostStreamLocked() {
		return false
	}
	for _, patterns := range ts.patterns {
		if group.MatchesAny(patterns, name) {
			return true
		}
	}
	return false
}

// noteTopicLocked has a topic looked at by the next tick.
func (ts *topicSet) noteTopicLocked(name string, d time.Duration) {
	put(&ts.news, name, true)
	ts.group.scheduleLocked(d)
}

// startsLocked describes topics to the state. It leaves out those whose logs are still being opened.
func (ts *topicSet) startsLocked(found []*broker.Topic) []group.Topic {
	var all []group.Topic
	for _, t := range found {
		start, ok := ts.startLocked(t)
		if !ok {
			ts.noteTopicLocked(t.Meta.Name, startRetry)
			continue
		}
		all = append(all, group.Topic{Name: t.Meta.Name, ID: t.Meta.ID, Start: start})
	}
	return all
}

// startLocked returns where the group begins in each partition of a topic that has no position yet. It returns false if
// a log that is needed to answer that is still being opened.
func (ts *topicSet) startLocked(t *broker.Topic) ([]record.Offset, bool) {
	start := make([]record.Offset, t.Meta.Partitions)
	// All members of a queue group have one pattern. A topic without a position was created after the group had
	// started.
	known := ts.group.sharesRecords() && ts.group.state.HasBegun()
	for id := range start {
		_, has := ts.group.state.Next(group.Partition{Topic: t.Meta.Name, ID: partition.ID(id)})
		known = known || has
	}
	for id := range start {
		at := group.Partition{Topic: t.Meta.Name, ID: partition.ID(id)}
		if ts.positions.restored[at] && !ts.group.sharesRecords() {
			p, err := t.Open(at.ID)
			uncertain := p != nil && !ts.positions.checkRestoredLocked(at, p) && !ts.fresh[t.Meta.Name]
			if (p == nil && err == nil || uncertain) && !hasNoLeader(t, at.ID) {
				ts.openTopicLocked(t)
				return nil, false
			}
		}
		wasAdded := (known || ts.created[t.Meta.ID]) && !ts.undecided[at]
		if ts.group.state.HasPosition(at, t.Meta.ID) || wasAdded {
			continue // a position, or a partition that was added: from its first record
		}
		p, err := t.Open(at.ID)
		stale := p != nil && p.NeedsRefresh() && !ts.fresh[t.Meta.Name] && !ts.group.sharesRecords() // Subscribe has refreshed it
		if (p == nil && err == nil || stale) && !hasNoLeader(t, at.ID) {
			ts.openTopicLocked(t)
			return nil, false
		}
		if p == nil { // the group reads the others meanwhile
			start[id] = group.Undecided
			if !ts.undecided[at] {
				put(&ts.undecided, at, true)
				ts.group.store(entry.Entry{Undecided: ts.undecidedLocked()}, func(*errcode.Error) {}) // only a restart needs it
			}
			ts.noteTopicLocked(t.Meta.Name, startRetry)
			continue
		}
		switch {
		case ts.group.set.Start != group.Latest, t.Meta.Retention() == catalog.RetentionWork: // a work queue deletes the jobs before the position
			start[id] = source.First(p)
		case ts.undecided[at]: // the group has begun before the partition was opened
			start[id] = p.Opened()
		default:
			start[id] = p.ReadBound()
		}
		delete(ts.undecided, at)
	}
	delete(ts.fresh, t.Meta.Name)
	return start, true
}

// openTopicLocked opens all partitions of a topic in the background, and asks other brokers for the extents of theirs.
// Then the group looks at the topic again.
func (ts *topicSet) openTopicLocked(t *broker.Topic) {
	if ts.opening[t.Meta.Name] {
		return
	}
	put(&ts.opening, t.Meta.Name, true)
	ts.group.env.tasks.Go(func() {
		ts.group.env.logs.refreshTopic(t)
		ts.group.mu.Lock()
		defer ts.group.mu.Unlock()
		delete(ts.opening, t.Meta.Name)
		put(&ts.fresh, t.Meta.Name, true)
		ts.noteTopicLocked(t.Meta.Name, 0)
	})
}

// undecidedLocked returns the partitions that were offline when the group began to read them.
func (ts *topicSet) undecidedLocked() []entry.Place {
	var all []entry.Place
	for at := range ts.undecided {
		all = append(all, entry.Place{Topic: at.Topic, Partition: at.ID})
	}
	return all
}

// hasChangesLocked reports whether the state machine lacks changes of topics.
func (ts *topicSet) hasChangesLocked() bool { return ts.stale || len(ts.news) > 0 }

// updateAllLocked passes all topics that the members read to the state machine, and returns them.
func (ts *topicSet) updateAllLocked(now time.Time) []*broker.Topic {
	ts.stale, ts.listed, ts.news = false, true, nil
	var found []*broker.Topic
	named := map[string]bool{}
	wildcard := false
	for _, patterns := range ts.patterns {
		for _, p := range patterns {
			if address.HasWildcard(p) {
				wildcard = true
			} else if t := ts.group.env.broker.Topics().Lookup([]byte(p)); t != nil && !named[p] && !ts.group.hasLostStreamLocked() {
				named[p] = true
				found = append(found, t)
			}
		}
	}
	if wildcard {
		found = slices.DeleteFunc(ts.group.env.broker.Topics().All(), func(t *broker.Topic) bool { return !ts.readsLocked(t.Meta.Name) })
	}
	slices.SortFunc(found, func(a, b *broker.Topic) int { return strings.Compare(a.Meta.Name, b.Meta.Name) })
	ts.group.stepLocked(now, group.Topics{Topics: ts.startsLocked(found)})
	return found
}

// updateChangedLocked does the same for the topics that have changed, because there may be thousands of others. It also
// returns their names, including those of deleted topics.
func (ts *topicSet) updateChangedLocked(now time.Time) (found []*broker.Topic, news map[string]bool) {
	var change group.ChangeTopics
	news = ts.news
	ts.news = nil
	for _, name := range slices.Sorted(maps.Keys(news)) {
		if t := ts.group.env.broker.Topics().Lookup([]byte(name)); t != nil && ts.readsLocked(name) {
			found = append(found, t)
		} else {
			change.Removed = append(change.Removed, name)
		}
	}
	change.Topics = ts.startsLocked(found)
	ts.group.stepLocked(now, change)
	return found, news
}

// restoreLocked takes the patterns and the undecided partitions of an earlier term.
func (ts *topicSet) restoreLocked(s *entry.State) {
	if len(s.Topics) > 0 && !ts.group.sharesRecords() {
		ts.patterns = map[string][]string{"": s.Topics}
		for _, t := range ts.group.env.broker.Topics().All() { // created while the groups were not loaded
			if _, ok := ts.group.state.Next(group.Partition{Topic: t.Meta.Name}); !ok && ts.group.set.Start == group.Latest && ts.readsLocked(t.Meta.Name) {
				ts.noteCreatedLocked(t.Meta.ID)
			}
		}
	}
	for _, p := range s.Undecided {
		if at := (group.Partition{Topic: p.Topic, ID: p.Partition}); s.Positions[at].TopicID == "" {
			put(&ts.undecided, at, true)
			ts.noteTopicLocked(p.Topic, 0)
		}
	}
	if len(s.Members) > 0 {
		for _, m := range s.Members {
			put(&ts.patterns, m.ID, m.Patterns)
		}
		ts.stale = true
		ts.group.scheduleLocked(0)
	}
}

// updateTopicsLocked finds all topics that the members read, and where each partition begins.
func (g *Group) updateTopicsLocked(now time.Time) {
	found := g.topics.updateAllLocked(now)
	if g.share != nil {
		g.share.removeDeletedLocked(func(string) bool { return true })
		g.share.openTopicsLocked(found)
	}
}

// followTopicsLocked works like updateTopicsLocked, but looks only at the changed topics if that is enough.
func (g *Group) followTopicsLocked(now time.Time) {
	if g.topics.stale || !g.topics.listed {
		g.updateTopicsLocked(now)
		return
	}
	found, changed := g.topics.updateChangedLocked(now)
	if g.share != nil {
		g.share.removeDeletedLocked(func(name string) bool { return changed[name] })
		g.share.openTopicsLocked(found)
	}
}

// restoreLocked notes which positions of an earlier term must be compared with their logs.
func (ps *positionSet) restoreLocked(s *entry.State) {
	ps.restored, ps.ends = make(map[group.Partition]bool), s.Ends
	if ps.group.env.broker.InCluster() {
		ps.epochs = s.Epochs
	}
	for _, p := range s.Positions {
		t := ps.group.env.broker.Topics().Lookup([]byte(p.Topic))
		mayLoseRecords := t == nil || t.Set.Replicas > 1 || t.Set.Sync != setting.SyncBatch || s.Ends[p.Partition] > 0
		if mayLoseRecords {
			ps.restored[p.Partition] = true
		}
	}
}

func (ps *positionSet) isStartStoredLocked() bool { return ps.storing == 0 && !ps.unstored }

// entryLocked returns the stored form of a position. isFollowed means that the position accounts for all truncations of
// its log.
func (ps *positionSet) entryLocked(p group.StoredPosition, isFollowed bool) entry.Position {
	e := entry.Position{Place: entry.Place{Topic: p.Topic, Partition: p.ID}, TopicID: p.TopicID, Next: p.Next, Skipped: p.Skipped, Note: p.Note}
	if t := ps.group.env.broker.Topics().Lookup([]byte(p.Topic)); t != nil && int(p.ID) < len(t.Meta.Epochs) {
		e.Epoch = ps.epochLocked(t, p.Partition, isFollowed)
		if t.Meta.Store() != catalog.DefaultStore {
			if log, _ := t.Open(p.ID); log != nil && log.InMemory() {
				e.End = log.HighWatermark()
			}
		}
	}
	return e
}

// entryPosition returns the stored form of a position, without the state of single records.
func (g *Group) entryPosition(p group.StoredPosition) entry.Position {
	if g.share != nil {
		return g.share.entryLocked(p)
	}
	return g.positions.entryLocked(p, false)
}
