package coordinator

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// A commit changes the group's state at once, so that later commits and snapshots follow it. Readers get the earlier
// positions until it is stored, and a commit that fails is taken back.

// commit is a change of positions at the request of a client.
type commit struct {
	origin        *Membership            // nil: it has not sent JOIN
	kafkaMember   string                 // empty unless it uses Kafka's consumer protocol
	before, after []group.StoredPosition // without a TopicID, there is no position
	inSnapshot    bool                   // another entry has the new positions, too
	outcome       atomic.Int32
}

// The values of commit.outcome.
const (
	commitPending = iota
	commitStored
	commitFailed
)

// newCommitLocked notes the positions that are about to change.
func (ps *positionSet) newCommitLocked(origin *Membership, positions []group.Position) *commit {
	ps.finishCommitsLocked()
	c := &commit{origin: origin, before: make([]group.StoredPosition, len(positions))}
	for i, p := range positions {
		c.before[i] = ps.group.state.Stored(p.Partition)
	}
	return c
}

// trackLocked is called after the change. The caller passes the result to the state log in place of done.
func (ps *positionSet) trackLocked(c *commit, done func(*errcode.Error)) func(*errcode.Error) {
	c.after = make([]group.StoredPosition, len(c.before))
	for i, p := range c.before {
		c.after[i] = ps.group.state.Stored(p.Partition)
	}
	ps.commits = append(ps.commits, c)
	return func(err *errcode.Error) {
		if err == nil {
			c.outcome.Store(commitStored)
			ps.group.noteChange()
			done(nil)
			return
		}
		c.outcome.Store(commitFailed)
		time.AfterFunc(0, func() { // the state log must not wait for the group
			ps.group.mu.Lock()
			ps.finishCommitsLocked()
			ps.group.mu.Unlock()
			done(err)
		})
	}
}

// finishCommitsLocked drops the oldest commits that have an outcome, and takes the failed ones back.
func (ps *positionSet) finishCommitsLocked() {
	mustRewrite := false
	for len(ps.commits) > 0 && ps.commits[0].outcome.Load() != commitPending {
		c := ps.commits[0]
		ps.commits[0] = nil
		ps.commits = ps.commits[1:]
		if c.outcome.Load() == commitStored {
			continue
		}
		mustRewrite = mustRewrite || c.inSnapshot
		for i := range c.before {
			ps.revertLocked(c.before[i], c.after[i])
		}
	}
	if mustRewrite {
		ps.group.effects.snapshotLocked(func(*errcode.Error) {}) // if the disk is still full, the next commit corrects the log
	}
}

// revertLocked takes one change back, unless the position has moved again.
func (ps *positionSet) revertLocked(before, after group.StoredPosition) {
	for _, later := range ps.commits {
		if i := slices.Index(later.before, after); i >= 0 {
			later.before[i] = before
			return
		}
	}
	if ps.group.state.Stored(after.Partition) == after {
		ps.group.state.Revert(before)
	}
}

// replacedLocked returns the stored positions that the state has replaced by ones that are not stored.
func (ps *positionSet) replacedLocked() map[group.Partition]group.StoredPosition {
	ps.finishCommitsLocked()
	if len(ps.commits) == 0 {
		return nil
	}
	replaced := make(map[group.Partition]group.StoredPosition)
	for _, c := range ps.commits {
		isStored := c.outcome.Load() == commitStored
		for _, p := range c.before {
			if isStored {
				delete(replaced, p.Partition)
			} else if _, ok := replaced[p.Partition]; !ok {
				replaced[p.Partition] = p
			}
		}
	}
	return replaced
}

// confirmedLocked returns the positions for readers.
func (ps *positionSet) confirmedLocked() []group.StoredPosition {
	replaced := ps.replacedLocked()
	all := slices.DeleteFunc(ps.group.state.Positions(), func(p group.StoredPosition) bool {
		_, ok := replaced[p.Partition]
		return ok
	})
	for _, p := range replaced {
		if p.TopicID != "" {
			all = append(all, p)
		}
	}
	group.SortPositions(all)
	return all
}

// withoutPendingAcksLocked lowers positions to the stored acknowledgements. Others are not taken back, but retried.
func (g *Group) withoutPendingAcksLocked(all []group.StoredPosition) []group.StoredPosition {
	if g.meta.Volatile {
		return all
	}
	for i, stored := range all {
		if p := g.delivered.partitionLocked(stored.Partition); p != nil {
			all[i].Next = min(stored.Next, p.stored.position())
		}
	}
	return all
}

// awaitsCommitLocked reports whether a client that is no member has a commit pending. Its partitions must not be
// assigned before the outcome is known.
func (g *Group) awaitsCommitLocked() bool {
	g.positions.finishCommitsLocked()
	return g.native.hasMembersLocked() && slices.ContainsFunc(g.positions.commits, func(c *commit) bool {
		if c.origin == nil {
			return !g.state.HasMember(c.kafkaMember)
		}
		return g.native.members[c.origin.ID] != c.origin.member
	})
}
