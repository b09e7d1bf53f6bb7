package coordinator

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
	"github.com/trunkline-mq/trunkline/server/internal/txn"
)

// EndInGroup applies or drops the pending changes of a transaction. It returns nil when that is stored, or if there are
// none. After an error, the caller repeats it.
func (c *Coordinator) EndInGroup(ctx context.Context, name string, m txn.Marker) *errcode.Error {
	g, err := c.groups.lookup(ctx, name)
	switch {
	case err == nil:
		return g.endTransaction(ctx, m)
	case err.Code == errcode.UnknownGroup:
		return c.env.checkAbsence(ctx)
	}
	return err
}

// checkAbsence returns nil if no later coordinator has what this one lacks.
func (env *environment) checkAbsence(ctx context.Context) *errcode.Error {
	return cmp.Or(env.stateLog.CheckRole(ctx), env.stateLog.Ended())
}

func (g *Group) endTransaction(ctx context.Context, m txn.Marker) *errcode.Error {
	key := entry.TransactionKey{ProducerID: m.Producer.ID, Serial: m.Serial}
	g.mu.Lock()
	g.pending.noteMarkerLocked(m)
	t := g.pending.transactions[key]
	var applied []entry.Change
	if t != nil && m.Commit {
		applied = t.Changes
	}
	g.mu.Unlock()
	if t == nil {
		return g.env.checkAbsence(ctx)
	}
	applied, err := g.env.withoutDeletedTopics(ctx, applied)
	if err != nil {
		return err
	}

	stored := make(chan *errcode.Error, 1)
	g.mu.Lock()
	err = g.decideLocked(t, m.Commit, applied)
	if err == nil {
		g.storeEndLocked(t, func(err *errcode.Error) { stored <- err })
	}
	g.mu.Unlock()
	if err == nil {
		err = awaitStored(ctx, stored)
	}
	if err == nil {
		g.releaseTransaction(t)
	}
	return err
}

// withoutDeletedTopics asks the metadata store about the topics that this broker does not serve, because it may lag.
func (env *environment) withoutDeletedTopics(ctx context.Context, all []entry.Change) (kept []entry.Change, _ *errcode.Error) {
	storedIDs := make(map[string]string)
	for _, c := range all {
		if t := env.topics.lookupStored(c.Topic); t != nil && t.Meta.ID == c.TopicID {
			kept = append(kept, c)
			continue
		}
		if _, isKnown := storedIDs[c.Topic]; !isKnown {
			id, err := env.storedTopicID(ctx, c.Topic)
			if err != nil {
				return nil, errcode.From(err, errcode.MetadataUnavailable)
			}
			storedIDs[c.Topic] = id
		}
		if storedIDs[c.Topic] == c.TopicID {
			kept = append(kept, c)
		}
	}
	return kept, nil
}

// decideLocked sets the outcome of a transaction and applies changes, unless an earlier marker has done that.
func (g *Group) decideLocked(t *pendingTransaction, commit bool, changes []entry.Change) *errcode.Error {
	if err := g.checkUsableLocked(); err != nil || t.outcome != txn.Undecided {
		return err
	}
	if !commit {
		t.outcome = txn.Aborted
		return nil
	}
	replaced := g.positions.replacedLocked()
	for _, c := range changes {
		stored, isReplaced := replaced[c.At()]
		if isReplaced && moves(&c, stored) && !moves(&c, g.state.Stored(c.At())) { // that commit may still fail
			return errcode.New(errcode.TransactionBusy, fmt.Sprintf("a later commit of group %s is being stored", g.meta.Name), "try again")
		}
	}
	t.outcome = txn.Committed
	for _, c := range changes {
		if p := g.deliveredLocked(c.At(), c.TopicID); p != nil {
			g.sender.ackReservedLocked(p, t.holder)
		} else if c.Kind != entry.Finish {
			g.applyPositionLocked(c, t.inherited)
		}
	}
	return nil
}

// moves reports whether a change replaces a position.
func moves(c *entry.Change, p group.StoredPosition) bool {
	return !overrides(p, c) && (c.Kind == entry.Set || c.Next > p.Next)
}

func (g *Group) applyPositionLocked(c entry.Change, inherited bool) {
	g.correctLocked(c.At(), c.TopicID)
	if end, isCut := g.env.lostSince(&c); isCut {
		c.Next = min(c.Next, end)
	}
	old := g.state.Stored(c.At())
	if !moves(&c, old) {
		return
	}
	next := group.StoredPosition{Position: group.Position{Partition: c.At(), Next: c.Next}, TopicID: c.TopicID, Note: c.Note, Order: old.Order}
	if c.Kind == entry.Set {
		next.Order = c.Order
	}
	g.setPositionLocked(next)
	if inherited && c.Next >= 0 && g.positions.mayLoseRecords(c.At()) {
		put(&g.positions.restored, c.At(), true)
	}
}

// storeEndLocked stores the end of a transaction, in one entry with the positions that it has changed.
func (g *Group) storeEndLocked(t *pendingTransaction, done func(*errcode.Error)) {
	e := entry.Entry{Ended: t.TransactionKey}
	if t.outcome == txn.Aborted {
		g.store(e, done)
		return
	}
	g.positions.changed = true
	if slices.ContainsFunc(t.Changes, func(c entry.Change) bool { return c.Next < 0 }) { // only a snapshot removes a position
		g.snapshotLocked(done)
		return
	}
	for _, c := range t.Changes {
		if !g.state.HasPosition(c.At(), c.TopicID) {
			continue
		}
		if p := g.deliveredLocked(c.At(), c.TopicID); p != nil {
			g.sender.takeProgressLocked(p)
		}
		e.Positions = append(e.Positions, g.delivered.completeEntryLocked(g.state.Stored(c.At())))
	}
	g.delivered.storeCommitLocked(e, done)
}

func (s *sender) storeCommitLocked(e entry.Entry, done func(*errcode.Error)) {
	s.storeLocked(e, func(err *errcode.Error) { s.answerAcks([]func(*errcode.Error){done}, err) })
}

// releaseTransaction frees the records and partitions of a transaction whose end is stored.
func (g *Group) releaseTransaction(t *pendingTransaction) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.pending.transactions[t.TransactionKey] != t {
		return
	}
	g.removePendingLocked(t)
	for _, c := range t.Changes {
		if p := g.deliveredLocked(c.At(), c.TopicID); p != nil {
			g.sender.releaseReservedLocked(p, t.holder)
		}
	}
	g.idleFrom = time.Now()
	g.scheduleLocked(0)
}
