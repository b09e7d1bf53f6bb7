package coordinator

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/group"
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
func (g *Group) scheduleLocked(d time.Duration) {
	if d < 0 || g.deleted || g.env.ctx.Err() != nil {
		return
	}
	at := time.Now().Add(max(d, gatherTime))
	if !g.next.IsZero() && !at.Before(g.next) {
		return
	}
	g.next = at
	if g.timer == nil {
		g.timer = time.AfterFunc(time.Until(at), g.tick)
	} else {
		g.timer.Reset(time.Until(at))
	}
}

func (g *Group) stopTimer() {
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
	g.checkMembersLocked(now)
	if g.kafka != nil {
		g.kafka.state.Tick(now)
		g.runKafkaLocked()
	}
	switch {
	case g.stale, len(g.news) > 0 && !g.listed:
		g.updateTopicsLocked(now)
	case len(g.news) > 0:
		g.changeTopicsLocked(now)
	}
	if g.unstored && g.storing == 0 {
		g.unstored = false
		g.snapshotLocked(g.holdLocked())
	}
	if g.storing > 0 {
		return // the end of storing continues here
	}
	if g.awaitsCommitLocked() {
		g.scheduleLocked(0)
		return
	}
	if g.share != nil {
		g.share.signal()
		if g.share.consumer != "" || g.share.failed.Load() {
			g.share.startLocked() // see updateAloneLocked and scheduleRetry
		}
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
	for _, session := range g.sessions {
		g.scheduleLocked(session.timeout / checksPerSession)
	}
	g.expireLocked(now)
}

// checkMembersLocked ends the membership of clients that are silent for longer than their session.
func (g *Group) checkMembersLocked(now time.Time) {
	for _, id := range slices.Sorted(maps.Keys(g.members)) {
		m, session := g.members[id], g.sessions[id].timeout
		switch idle := m.Idle(now); {
		case idle >= session:
			g.expelLocked(id, now, "the client was silent for longer than its session of "+address.FormatDuration(session))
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
		if life = transientTime; g.inherited && g.kafka.isUntouched() { // restarts must not prolong it
			life = 0
		}
	} else if life == 0 {
		return 0, false
	}
	return life - now.Sub(g.idleFrom), len(g.members)+g.kafka.members() == 0
}

// expireLocked deletes a group that had no members for too long.
func (g *Group) expireLocked(now time.Time) {
	if _, expires := g.lifeLeftLocked(now); !expires {
		return
	}
	if g.isBusyLocked(now) {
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
			if m := g.members[e.Member]; m != nil {
				m.Assign(g.meta.Name, e.Generation, g.aboveLogStartLocked(e.Positions))
			}
		case group.Revoke:
			if m := g.members[e.Member]; m != nil {
				m.Revoke(g.meta.Name, e.Generation, e.Partitions)
			}
		case group.Fence:
			if m := g.members[e.Member]; m != nil {
				m.Fence(g.meta.Name, e.Reason)
				g.removeLocked(e.Member)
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
	g.env.log.Info("consumer group is rebalanced", "group", g.meta.Name, "generation", int64(g.state.Generation()), "members", len(g.members),
		"assigned", assigned, "revoked", revoked)
}

// topicsChanged notes that topics were created or deleted, or that others have changed.
func (g *Group) topicsChanged(names []string, others bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.patterns) == 0 {
		return
	}
	if others && len(g.members) > 0 {
		g.stale = true
		g.scheduleLocked(0)
	}
	for _, name := range names {
		if !g.readsLocked(name) {
			continue
		}
		g.noteTopicLocked(name, 0)
		if t := g.env.broker.Topics().Lookup([]byte(name)); t != nil {
			g.noteCreatedLocked(t.Meta.ID)
		}
	}
}

// noteCreatedLocked has a topic read from its first record.
func (g *Group) noteCreatedLocked(topicID string) {
	if g.created == nil {
		g.created = make(map[string]bool)
	}
	g.created[topicID] = true
}

// readsLocked reports whether a member reads a topic, or did so before the last one left.
func (g *Group) readsLocked(name string) bool {
	if name == g.set.Records.DeadLetter { // a pattern must not select the group's own dead letters
		return false
	}
	if g.hasLostStreamLocked() {
		return false
	}
	for _, patterns := range g.patterns {
		if group.MatchesAny(patterns, name) {
			return true
		}
	}
	return false
}

// updateTopicsLocked finds all topics that the members read, and where each partition begins.
func (g *Group) updateTopicsLocked(now time.Time) {
	g.stale, g.listed, g.news = false, true, nil
	var found []*broker.Topic
	named := map[string]bool{}
	wildcard := false
	for _, patterns := range g.patterns {
		for _, p := range patterns {
			if address.HasWildcard(p) {
				wildcard = true
			} else if t := g.env.broker.Topics().Lookup([]byte(p)); t != nil && !named[p] && !g.hasLostStreamLocked() {
				named[p] = true
				found = append(found, t)
			}
		}
	}
	if wildcard {
		found = slices.DeleteFunc(g.env.broker.Topics().All(), func(t *broker.Topic) bool { return !g.readsLocked(t.Meta.Name) })
	}
	slices.SortFunc(found, func(a, b *broker.Topic) int { return strings.Compare(a.Meta.Name, b.Meta.Name) })
	effects, _ := g.state.Step(now, group.Topics{Topics: g.startsLocked(found)}) // cannot fail
	g.runLocked(effects)
	if g.share != nil {
		g.share.removeDeletedLocked(func(string) bool { return true })
		g.share.openTopicsLocked(found)
	}
}

// changeTopicsLocked does the same for the topics that have changed, because there may be thousands of others.
func (g *Group) changeTopicsLocked(now time.Time) {
	var found []*broker.Topic
	var change group.ChangeTopics
	news := g.news
	g.news = nil
	for _, name := range slices.Sorted(maps.Keys(news)) {
		if t := g.env.broker.Topics().Lookup([]byte(name)); t != nil && g.readsLocked(name) {
			found = append(found, t)
		} else {
			change.Removed = append(change.Removed, name)
		}
	}
	change.Topics = g.startsLocked(found)
	effects, _ := g.state.Step(now, change) // cannot fail
	g.runLocked(effects)
	if g.share != nil {
		g.share.removeDeletedLocked(func(name string) bool { return news[name] })
		g.share.openTopicsLocked(found)
	}
}

// noteTopicLocked has a topic looked at by the next tick.
func (g *Group) noteTopicLocked(name string, d time.Duration) {
	if g.news == nil {
		g.news = make(map[string]bool)
	}
	g.news[name] = true
	g.scheduleLocked(d)
}

// startsLocked describes topics to the state. It leaves out those whose logs are still being opened.
func (g *Group) startsLocked(found []*broker.Topic) []group.Topic {
	var all []group.Topic
	for _, t := range found {
		start, ok := g.startLocked(t)
		if !ok {
			g.noteTopicLocked(t.Meta.Name, startRetry)
			continue
		}
		all = append(all, group.Topic{Name: t.Meta.Name, ID: t.Meta.ID, Start: start})
	}
	return all
}

// startLocked returns where the group begins in each partition of a topic that has no position yet. It returns false if
// a log that is needed to answer that is still being opened.
func (g *Group) startLocked(t *broker.Topic) ([]record.Offset, bool) {
	start := make([]record.Offset, t.Meta.Partitions)
	// All members of a queue group have one pattern. A topic without a position was created after the group had
	// started.
	known := g.sharesRecords() && g.state.HasBegun()
	for id := range start {
		_, has := g.state.Next(group.Partition{Topic: t.Meta.Name, ID: partition.ID(id)})
		known = known || has
	}
	for id := range start {
		at := group.Partition{Topic: t.Meta.Name, ID: partition.ID(id)}
		if g.restored[at] && !g.sharesRecords() {
			p, err := t.Open(at.ID)
			uncertain := p != nil && !g.checkRestoredLocked(at, p) && !g.fresh[t.Meta.Name]
			if (p == nil && err == nil || uncertain) && !hasNoLeader(t, at.ID) {
				g.openTopicLocked(t)
				return nil, false
			}
		}
		if g.state.HasPosition(at, t.Meta.ID) || (known || g.created[t.Meta.ID]) && !g.undecided[at] {
			continue // a position, or a partition that was added: from its first record
		}
		p, err := t.Open(at.ID)
		stale := p != nil && p.NeedsRefresh() && !g.fresh[t.Meta.Name] && !g.sharesRecords() // Subscribe has refreshed it
		if (p == nil && err == nil || stale) && !hasNoLeader(t, at.ID) {
			g.openTopicLocked(t)
			return nil, false
		}
		if p == nil { // the group reads the others meanwhile
			start[id] = group.Undecided
			if g.undecided == nil {
				g.undecided = make(map[group.Partition]bool)
			}
			if !g.undecided[at] {
				g.undecided[at] = true
				g.store(entry.Entry{Undecided: g.undecidedLocked()}, func(*errcode.Error) {}) // only a restart needs it
			}
			g.noteTopicLocked(t.Meta.Name, startRetry)
			continue
		}
		switch {
		case g.set.Start != group.Latest, t.Meta.Retention() == catalog.RetentionWork: // a work queue deletes the jobs before the position
			start[id] = source.First(p)
		case g.undecided[at]: // the group has begun before the partition was opened
			start[id] = p.Opened()
		default:
			start[id] = p.ReadBound()
		}
		delete(g.undecided, at)
	}
	delete(g.fresh, t.Meta.Name)
	return start, true
}

// openTopicLocked opens all partitions of a topic in the background, and asks other brokers for the extents of theirs.
// Then the group looks at the topic again.
func (g *Group) openTopicLocked(t *broker.Topic) {
	if g.opening[t.Meta.Name] {
		return
	}
	if g.opening == nil {
		g.opening = make(map[string]bool)
	}
	g.opening[t.Meta.Name] = true
	g.env.tasks.Go(func() {
		g.env.logs.refreshTopic(t)
		g.mu.Lock()
		defer g.mu.Unlock()
		delete(g.opening, t.Meta.Name)
		if g.fresh == nil {
			g.fresh = make(map[string]bool)
		}
		g.fresh[t.Meta.Name] = true
		g.noteTopicLocked(t.Meta.Name, 0)
	})
}

// undecidedLocked returns the partitions that were offline when the group began to read them.
func (g *Group) undecidedLocked() []entry.Place {
	var all []entry.Place
	for at := range g.undecided {
		all = append(all, entry.Place{Topic: at.Topic, Partition: at.ID})
	}
	return all
}
