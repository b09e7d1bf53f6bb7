package coordinator

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/txn"
)

// This file asks the coordinators of transactions about late changes and lost markers.
//
// A change that arrives after its marker must be refused. So a group asks before the first change of a producer in a
// term. If that transaction is open, the group gets all later markers itself. Storing the serials instead would not cover
// a marker from before the group's creation.

// DescribeTransaction returns the stored state of a transactional id, from whichever broker has it.
type DescribeTransaction func(ctx context.Context, id string) (txn.State, *errcode.Error)

// seenProducer is what a group has seen of a producer in this term.
type seenProducer struct {
	ended      txn.Serial // this and all earlier transactions are decided
	isVerified bool       // ended includes the markers from before this object
}

const (
	// producersMax limits the producers that a group remembers. A forgotten one costs a further question.
	producersMax = 1024
	// lookupAfter is the age at which a pending transaction is looked up, and the pause between its lookups.
	lookupAfter = 5 * time.Second
)

// verify prepares checkSerialLocked.
func (g *Group) verify(ctx context.Context, in InTransaction) *errcode.Error {
	g.mu.Lock()
	seen := g.pending.producerLocked(in.Producer.ID)
	isVerified := seen.isVerified
	g.mu.Unlock()
	if isVerified {
		return nil
	}
	outcome, err := g.askOutcome(ctx, in)
	if err != nil {
		return err
	}
	if outcome != txn.Undecided {
		return errEnded(in)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	seen.ended = max(seen.ended, in.Serial-1)
	seen.isVerified = true
	return nil
}

// producerLocked returns a producer, and adds it if necessary.
func (ps *pendingSet) producerLocked(id int64) *seenProducer {
	if ps.producers[id] != nil {
		return ps.producers[id]
	}
	for other := range ps.producers {
		if len(ps.producers) < producersMax {
			break
		}
		delete(ps.producers, other)
	}
	put(&ps.producers, id, new(seenProducer))
	return ps.producers[id]
}

func (ps *pendingSet) noteMarkerLocked(m txn.Marker) {
	if seen := ps.producers[m.Producer.ID]; seen != nil {
		seen.ended = max(seen.ended, m.Serial)
	}
}

// checkSerialLocked returns nil if the marker of a transaction is still to come.
func (ps *pendingSet) checkSerialLocked(in InTransaction) *errcode.Error {
	switch seen := ps.producers[in.Producer.ID]; {
	case seen == nil || !seen.isVerified:
		return errcode.New(errcode.TransactionBusy, "too many producers use the group at once", "try again")
	case in.Serial <= seen.ended:
		return errEnded(in)
	}
	return nil
}

func errEnded(in InTransaction) *errcode.Error {
	return errcode.New(errcode.TransactionState,
		fmt.Sprintf("transaction %d of %.64q has ended, or does not include the group", in.Serial, in.ID), "begin a new transaction")
}

func (g *Group) askOutcome(ctx context.Context, in InTransaction) (txn.Outcome, *errcode.Error) {
	ctx, cancel := context.WithTimeout(ctx, g.env.stateLog.Timeout())
	defer cancel()
	state, err := g.env.describeTransaction(ctx, in.ID)
	if err != nil && err.Code != errcode.UnknownTransaction {
		return txn.Undecided, err
	}
	return outcomeIn(&state, in, g.meta.Name), nil
}

// outcomeIn returns the outcome of a transaction for a group. It is Undecided only if the group will get a marker.
func outcomeIn(s *txn.State, in InTransaction, name string) txn.Outcome {
	last := s.Last.Marker
	isLast := last.Producer.ID == in.Producer.ID && last.Serial == in.Serial // the serials may have begun again since
	switch {
	case isLast && last.Commit:
		return txn.Committed
	case isLast:
		return txn.Aborted
	case in.Producer.ID != s.Producer.ID && in.Producer.ID != s.RetiredID:
		return txn.Forgotten
	}
	outcome := s.Outcome(in.Serial)
	isOpen := s.Producer == in.Producer && slices.Contains(s.Participants.Groups, name)
	if outcome == txn.Undecided && !isOpen {
		return txn.Forgotten
	}
	return outcome
}

// lookUpOldLocked begins to end the old transactions that are decided. Their markers may be lost, for example after
// GROUP RESTORE.
func (g *Group) lookUpOldLocked(now time.Time) {
	if len(g.pending.transactions) == 0 {
		return
	}
	g.scheduleLocked(lookupAfter)
	if g.pending.isLookingUp || !g.env.stateLog.Runs() {
		return
	}
	var old []InTransaction
	for _, t := range g.pending.transactions {
		if !now.Before(t.lookupAt) {
			t.lookupAt = now.Add(lookupAfter)
			old = append(old, InTransaction{t.ID, txn.Producer{ID: t.ProducerID, Epoch: t.Epoch}, t.Serial})
		}
	}
	if len(old) > 0 {
		g.pending.isLookingUp = true
		g.env.tasks.Go(func() { g.lookUp(old) })
	}
}

func (g *Group) lookUp(all []InTransaction) {
	env := g.env
	for _, in := range all {
		outcome, err := g.askOutcome(env.ctx, in)
		g.mu.Lock()
		isPending := g.pending.transactions[in.key()] != nil
		g.mu.Unlock()
		if isPending && outcome != txn.Undecided {
			err = g.endTransaction(env.ctx, txn.Marker{Producer: in.Producer, Serial: in.Serial, Commit: outcome == txn.Committed})
		}
		switch {
		case !isPending || env.ctx.Err() != nil:
		case err != nil:
			env.log.Warn("a consumer group waits for the end of a transaction; will retry", "group", g.meta.Name, "transaction", in.ID, "err", err)
		case outcome == txn.Forgotten:
			env.log.Error("the outcome of a transaction is lost; a consumer group drops its changes and may repeat records",
				"group", g.meta.Name, "transaction", in.ID, "serial", int32(in.Serial))
		}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.pending.isLookingUp = false
}
