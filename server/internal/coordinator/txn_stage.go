package coordinator

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/classicgroup"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
)

// StageKafka works like CommitKafka, but the positions are pending until the end of a transaction.
func (c *Coordinator) StageKafka(ctx context.Context, name string, in InTransaction, r KafkaCommit) (code classicgroup.Code, _ *errcode.Error) {
	g, err := c.openKafka(ctx, name, r.Generation < 0)
	if err == nil {
		err = g.verify(ctx, in)
	}
	if err != nil {
		return code, err
	}
	stored := make(chan *errcode.Error, 1)
	var refusal *errcode.Error
	err = g.withClassic(func(k *classicMembers, now time.Time) {
		for _, p := range r.Positions {
			g.correctBeforeCommitLocked(p.Partition)
		}
		code = g.mayStageLocked(k, now, &r)
		if code != classicgroup.OK {
			return
		}
		g.noteKafkaCommitLocked(k, now, r.ID)
		refusal = g.checkPositionsFitLocked(r.Positions)
		if refusal != nil {
			return
		}
		changes := make([]entry.Change, len(r.Positions))
		for i, p := range r.Positions {
			changes[i] = g.newChangeLocked(entry.Set, p.Position, p.TopicID)
			changes[i].Note = p.Note
		}
		refusal = g.stageLocked(in, changes, stored)
	})
	if err := cmp.Or(err, refusal); err != nil || code != classicgroup.OK {
		return code, err
	}
	return code, awaitStored(ctx, stored)
}

// MemberCommit is the COMMIT of a member that has sent JOIN, from any broker. The member id must be that of the client's
// own connection. An earlier connection with the same id has another generation.
type MemberCommit struct {
	Group      string           `json:"group"`
	Member     string           `json:"member"`
	Generation group.Generation `json:"generation"`
	Positions  []group.Position `json:"positions"`
}

// StagePositions works like Membership.Commit, but the positions are pending until the end of a transaction. They are
// stored on return. user is as in Joiner.
func (c *Coordinator) StagePositions(ctx context.Context, in InTransaction, user string, r MemberCommit) *errcode.Error {
	g, err := c.groups.lookup(ctx, r.Group)
	if err != nil {
		return err
	}
	if _, err := g.positions.checkEnds(r.Positions); err != nil {
		return err
	}
	return g.stage(ctx, in, func(stored chan<- *errcode.Error) *errcode.Error {
		member := g.native.members[r.Member]
		_, isSubscription := member.(*Consumer)
		owner := g.state.UserOf(r.Member)
		if member == nil || isSubscription || owner != "" && user != "" && owner != user {
			return group.ErrGone(r.Group)
		}
		changes := make([]entry.Change, len(r.Positions))
		for i, p := range r.Positions {
			g.correctBeforeCommitLocked(p.Partition)
			changes[i] = g.newChangeLocked(entry.Advance, p, g.state.Stored(p.Partition).TopicID)
		}
		commit := group.Commit{Member: r.Member, Generation: r.Generation, Positions: r.Positions}
		if err := commit.Check(g.state); err != nil {
			return g.state.Refusal(r.Group, err)
		}
		g.native.sessions[r.Member].committed = time.Now()
		return g.stageLocked(in, changes, stored)
	})
}

// stage calls a function that uses stageLocked, and waits for its entry.
func (g *Group) stage(ctx context.Context, in InTransaction, locked func(stored chan<- *errcode.Error) *errcode.Error) *errcode.Error {
	if err := g.verify(ctx, in); err != nil {
		return err
	}
	stored := make(chan *errcode.Error, 1)
	g.mu.Lock()
	err := locked(stored)
	g.mu.Unlock()
	if err != nil {
		return err
	}
	return awaitStored(ctx, stored)
}

func (g *Group) newChangeLocked(kind entry.ChangeKind, to group.Position, topicID string) entry.Change {
	c := entry.Change{Place: entry.Place{Topic: to.Topic, Partition: to.ID}, TopicID: topicID, Order: g.state.Order() + 1, Kind: kind, Next: to.Next}
	if t := g.env.topics.lookup(to.Topic); hasPartition(t, topicID, to.ID) {
		a, _ := g.env.logs.assignment(t, to.ID)
		c.Epoch = a.Epoch
		if log, _ := g.env.logs.peek(t, to.ID); log != nil {
			c.Start = log.Log().LogStart()
		}
	}
	return c
}

// stageLocked adds changes to a transaction. Unless it returns an error, it sends the outcome of their entry to a channel
// with room. If that entry fails, the changes stay pending, and the client repeats them or aborts.
func (g *Group) stageLocked(in InTransaction, changes []entry.Change, stored chan<- *errcode.Error) *errcode.Error {
	if err := cmp.Or(g.checkUsableLocked(), g.checkFollowsLocked(), g.pending.checkSerialLocked(in)); err != nil {
		return err
	}
	others := g.pending.weight
	if t := g.pending.transactions[in.key()]; t != nil {
		others -= weightOf(&t.Pending)
		changes = slices.Concat(t.Changes, changes)
	}
	next := entry.Pending{TransactionKey: in.key(), ID: in.ID, Epoch: in.Producer.Epoch, Changes: g.mergeLocked(changes)}
	if others+weightOf(&next) > pendingMax {
		what := fmt.Sprintf("open transactions would have more than %d offset commits or %d acknowledgements in group %s",
			pendingMax, pendingMax*acksPerPosition, g.meta.Name)
		return errcode.New(errcode.LimitExceeded, what, "use fewer or smaller transactions")
	}
	g.putPendingLocked(next)
	g.store(entry.Entry{Pending: []entry.Pending{next}}, func(err *errcode.Error) { stored <- err })
	return nil
}

// mergeLocked returns the last change of each partition. Of those that advance a position, the highest counts.
func (g *Group) mergeLocked(changes []entry.Change) (merged []entry.Change) {
	index := make(map[entry.Place]int, len(changes))
	for _, c := range changes {
		i, isRepeated := index[c.Place]
		if !isRepeated {
			index[c.Place] = len(merged)
			merged = append(merged, c)
			continue
		}
		old := &merged[i]
		isValid := old.TopicID == c.TopicID && !overrides(g.state.Stored(c.At()), old)
		if c.Kind != entry.Advance || !isValid || c.Next >= old.Next {
			*old = c
		}
	}
	return merged
}
