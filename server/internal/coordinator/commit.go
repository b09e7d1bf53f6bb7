package coordinator

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// A commit changes the group's state at once, so that later commits and snapshots follow it. Readers get the earlier
// positions until it is stored, and a commit that fails is taken back.

// writes describes the entries of a group that are on their way to the log.
type writes struct {
	storing  int       // start positions that are being stored: members get no partitions meanwhile
	unstored bool      // start positions could not be stored
	commits  []*commit // in their order; limited like the state log's queue
}

// commit is a change of positions at the request of a client.
type commit struct {
	sender        *Membership            // nil: it has not sent JOIN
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
func (g *Group) newCommitLocked(sender *Membership, positions []group.Position) *commit {
	g.finishCommitsLocked()
	c := &commit{sender: sender, before: make([]group.StoredPosition, len(positions))}
	for i, p := range positions {
		c.before[i] = g.state.Stored(p.Partition)
	}
	return c
}

// trackLocked is called after the change. The caller passes the result to the state log in place of done.
func (g *Group) trackLocked(c *commit, done func(*errcode.Error)) func(*errcode.Error) {
	c.after = make([]group.StoredPosition, len(c.before))
	for i, p := range c.before {
		c.after[i] = g.state.Stored(p.Partition)
	}
	g.commits = append(g.commits, c)
	return func(err *errcode.Error) {
		if err == nil {
			c.outcome.Store(commitStored)
			g.env.changes.Add(1)
			done(nil)
			return
		}
		c.outcome.Store(commitFailed)
		time.AfterFunc(0, func() { // the state log must not wait for the group
			g.mu.Lock()
			g.finishCommitsLocked()
			g.mu.Unlock()
			done(err)
		})
	}
}

// finishCommitsLocked drops the oldest commits that have an outcome, and takes the failed ones back.
func (g *Group) finishCommitsLocked() {
	mustRewrite := false
	for len(g.commits) > 0 && g.commits[0].outcome.Load() != commitPending {
		c := g.commits[0]
		g.commits[0] = nil
		g.commits = g.commits[1:]
		if c.outcome.Load() == commitStored {
			continue
		}
		mustRewrite = mustRewrite || c.inSnapshot
		for i := range c.before {
			g.revertLocked(c.before[i], c.after[i])
		}
	}
	if mustRewrite {
		g.snapshotLocked(func(*errcode.Error) {}) // if the disk is still full, the next commit corrects the log
	}
}

// revertLocked takes one change back, unless the position has moved again.
func (g *Group) revertLocked(before, after group.StoredPosition) {
	for _, later := range g.commits {
		if i := slices.Index(later.before, after); i >= 0 {
			later.before[i] = before
			return
		}
	}
	if g.state.Stored(after.Partition) == after {
		g.state.Revert(before)
	}
}

// replacedLocked returns the stored positions that the state has replaced by ones that are not stored.
func (g *Group) replacedLocked() map[group.Partition]group.StoredPosition {
	g.finishCommitsLocked()
	if len(g.commits) == 0 {
		return nil
	}
	replaced := make(map[group.Partition]group.StoredPosition)
	for _, c := range g.commits {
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
func (g *Group) confirmedLocked() []group.StoredPosition {
	replaced := g.replacedLocked()
	all := slices.DeleteFunc(g.state.Positions(), func(p group.StoredPosition) bool {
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
	if g.share == nil || g.meta.Volatile {
		return all
	}
	for i, stored := range all {
		if p := g.share.parts[stored.Partition]; p != nil {
			all[i].Next = min(stored.Next, p.stored.position())
		}
	}
	return all
}

// awaitsCommitLocked reports whether a client that is no member has a commit pending. Its partitions must not be assigned
// before the outcome is known.
func (g *Group) awaitsCommitLocked() bool {
	g.finishCommitsLocked()
	return len(g.members) > 0 && slices.ContainsFunc(g.commits, func(c *commit) bool {
		return c.sender == nil || g.members[c.sender.ID] != c.sender.member
	})
}
