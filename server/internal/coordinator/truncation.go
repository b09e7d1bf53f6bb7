package coordinator

import (
	"maps"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
)

// This file moves groups and their running members back when a log has lost records. Comparing a position with the present
// end of the log is not enough, because new records get the offsets of the lost ones.

// takeTruncationLocked reports whether a partition has had a truncation that its position does not account for, and where
// the log ended then. The caller corrects the position.
func (ps *positionSet) takeTruncationLocked(at group.Partition) (end record.Offset, cut bool) {
	t := ps.group.env.topics.lookup(at.Topic)
	if t == nil || !hasPartition(t, t.Meta.ID, at.ID) {
		return 0, false
	}
	seen := ps.epochLocked(t, at, false)
	newest, _ := ps.group.env.logs.truncationEpoch(t, at.ID)
	if seen >= newest {
		return 0, false
	}
	all, ok := ps.group.env.logs.truncations(t, at.ID)
	if ok {
		put(&ps.epochs, entry.LogID{TopicID: t.Meta.ID, ID: at.ID}, max(newest, all.LastEpoch()))
	}
	return all.EndAfter(seen)
}

// epochLocked returns the leader epoch to store with a position. It stays below the epoch of a truncation until the
// position is corrected.
func (ps *positionSet) epochLocked(t *broker.Topic, at group.Partition, isFollowed bool) record.Epoch {
	a, _ := ps.group.env.logs.assignment(t, at.ID) // first, so that it is not newer than a truncation that this call misses
	newest, ok := ps.group.env.logs.truncationEpoch(t, at.ID)
	if !ok {
		return t.Meta.Epochs[at.ID]
	}
	key := entry.LogID{TopicID: t.Meta.ID, ID: at.ID}
	if seen, known := ps.epochs[key]; !known || seen >= newest || isFollowed {
		put(&ps.epochs, key, max(seen, newest, a.Epoch))
	}
	return ps.epochs[key]
}

func (op offsetProgress) followTruncationLocked(at group.Partition) {
	ps := op.topics.positions
	if end, cut := ps.takeTruncationLocked(at); cut {
		ps.moveBackLocked(at, end)
		ps.noteTruncatedLocked(at) // the owner may have read further than it has committed
	}
}

func (ps *positionSet) noteTruncatedLocked(at group.Partition) {
	put(&ps.truncated, at, true)
	ps.group.scheduleLocked(0)
}

// reassignLocked sends the corrected positions to their owners. Commits from before that are refused. Kafka's members have
// to join again, because not all clients detect a truncation by the leader epoch.
func (g *Group) reassignLocked() {
	if len(g.positions.truncated) == 0 {
		return
	}
	partitions := slices.Collect(maps.Keys(g.positions.truncated))
	g.positions.truncated = nil
	g.stepLocked(time.Now(), group.Reassign{Partitions: partitions})
	if g.kinds.statusLocked().total > 0 {
		g.kinds.endLocked(ending{cause: positionsMoved})
	}
}

// correctBeforeCommitLocked makes a member's commit fail if its offset may be that of a lost record.
func (g *Group) correctBeforeCommitLocked(at group.Partition) {
	if topicID := g.state.Stored(at).TopicID; topicID != "" {
		g.correctLocked(at, topicID)
		g.reassignLocked()
	}
}

// followTruncations corrects the positions without waiting for their next use. Running members need that, and so does a
// single server, which compares positions only with the end at which it has opened a log. It returns false if such a log is
// not open yet.
func (g *Group) followTruncations() (isDone bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	hasUnchecked := len(g.positions.restored) > 0 && !g.env.broker.InCluster()
	if g.deleted {
		return true
	}
	isDone = true
	for _, p := range g.state.Positions() {
		g.progress.followTruncationLocked(p.Partition)
		t := g.env.topics.lookup(p.Topic)
		if !hasUnchecked || !g.positions.restored[p.Partition] || !hasPartition(t, p.TopicID, p.ID) {
			continue
		}
		log, fault := g.env.logs.peek(t, p.ID)
		key := entry.LogID{TopicID: p.TopicID, ID: p.ID}
		if _, known := g.positions.epochs[key]; fault != nil && !known { // so that members notice a takeover or a repair of this log
			put(&g.positions.epochs, key, t.Meta.Epochs[p.ID])
		}
		if log == nil {
			isDone = false
			continue
		}
		g.resumeLocked(p.Partition, log)
		if shared := g.sharedLocked(t, p.Partition); shared != nil && shared.changed {
			g.sender.saveLocked(nil)
		}
	}
	g.reassignLocked()
	return isDone
}

// rejoinReaders makes Kafka's classic members join again when a tiered topic that they read is created. A takeover that
// discards the local logs replaces its topic so quickly that these clients would keep their offsets.
func (w *topicWatcher) rejoinReaders(created []string) {
	for _, name := range created {
		t := w.env.topics.lookup(name)
		if t == nil || !t.Set.Tier.IsOn {
			continue
		}
		for _, g := range w.groups.all() {
			g.mu.Lock()
			if !g.deleted && g.kinds.currentLocked().subscribesLocked(name) {
				g.kinds.endLocked(ending{cause: positionsMoved})
			}
			g.mu.Unlock()
		}
	}
}
