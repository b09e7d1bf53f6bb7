package roster

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/txnrun"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/txnstate"
	"github.com/trunkline-mq/trunkline/server/internal/txn"
)

// A partition can lose a marker that it has confirmed: by an unclean election, a repair, or a crash without sync=batch. A
// coordinator can lose its ids by GROUP RESTORE. So each leader asks all coordinators about its old open transactions.

const (
	// unendedCheck is how often that happens, and the age from which a transaction counts as old.
	unendedCheck = 5 * time.Second
	// unendedTime limits one round.
	unendedTime = 20 * time.Second
)

var callResolve = newTransactionCall("resolve", func(ctx context.Context, ids *txnrun.Runner, a resolveArgs) ([]txn.Outcome, *errcode.Error) {
	return ids.Resolve(ctx, a.Unended)
})

type resolveArgs struct {
	target
	Unended []txn.Unended `json:"unended"`
}

// oldTransaction is open in a partition that this broker leads.
type oldTransaction struct {
	log *commitlog.Partition
	txnstate.Open
}

// transactionalTopics has the topics that use transactions, so that the periodic check visits no others. Its zero value is
// ready, and is safe for concurrent use.
type transactionalTopics struct {
	mu      sync.Mutex
	changes broker.ChangeReader
	byName  map[string]*broker.Topic
}

// list returns the topics in any order. It looks up only those that have changed since the last call.
func (all *transactionalTopics) list(topics *broker.Table) []*broker.Topic {
	all.mu.Lock()
	defer all.mu.Unlock()
	names, isComplete := all.changes.Next(topics)
	if !isComplete {
		all.byName = make(map[string]*broker.Topic)
		for _, t := range topics.All() {
			names = append(names, t.Meta.Name)
		}
	}
	for _, name := range names {
		delete(all.byName, name)
		if t := topics.Lookup([]byte(name)); t != nil && t.UsesTransactions() {
			all.byName[name] = t
		}
	}
	return slices.Collect(maps.Values(all.byName))
}

func (r *Roster) watchUnended() {
	for backoff.AwaitTick(r.ctx, unendedCheck) {
		old := r.oldTransactions()
		if len(old) == 0 {
			continue
		}
		if err := r.endUnended(old); err != nil {
			r.log.Debug("open transactions were not checked; will retry", "err", err)
		}
	}
}

func (r *Roster) oldTransactions() (all []oldTransaction) {
	for _, t := range r.transactional.list(r.broker.Topics()) {
		for id := range partition.ID(t.Meta.Partitions) {
			log, _ := t.Open(id)
			if log == nil {
				continue
			}
			for _, open := range log.Transactions().Open() {
				if time.Since(open.Since) >= unendedCheck {
					all = append(all, oldTransaction{log, open})
				}
			}
		}
	}
	return all
}

// LongestOpen returns the age of the oldest transaction in the partitions that this broker leads, or 0 if none is old. It
// needs no coordinator.
func (ts Transactions) LongestOpen() (age time.Duration) {
	for _, one := range ts.roster.oldTransactions() {
		age = max(age, time.Since(one.Since))
	}
	return age
}

func (r *Roster) endUnended(old []oldTransaction) error {
	ctx, cancel := context.WithTimeout(r.ctx, unendedTime)
	defer cancel()
	outcomes, err := r.resolve(ctx, old)
	if err == nil && slices.Contains(outcomes, txn.Forgotten) {
		outcomes, err = r.resolveWithAllSlots(ctx, old)
	}
	if err != nil {
		return err
	}
	for i, one := range old {
		if outcomes[i] == txn.Undecided {
			continue
		}
		written, fault := one.log.Transactions().EndUnended(ctx, one.Open, outcomes[i] == txn.Committed)
		place := []any{"partition", one.log.Address(), "offset", int64(one.First), "producer", one.Producer.ID}
		switch {
		case fault != nil:
			err = fault
		case written && outcomes[i] == txn.Forgotten:
			r.log.Error("transaction is aborted, because no coordinator has its outcome; it may be committed in other partitions", place...)
		case written:
			r.log.Warn("lost marker of a transaction is written again", append(place, "outcome", outcomes[i])...)
		}
	}
	return err
}

// resolveWithAllSlots is resolve after this broker has made sure that it knows all coordinator partitions.
func (r *Roster) resolveWithAllSlots(ctx context.Context, old []oldTransaction) ([]txn.Outcome, error) {
	store, err := r.broker.Metadata(ctx)
	if err != nil {
		return nil, err
	}
	if _, err := r.slots.load(ctx, store); err != nil {
		return nil, err
	}
	return r.resolve(ctx, old)
}

// resolve returns the outcome of each transaction. It fails unless all coordinators answer.
func (r *Roster) resolve(ctx context.Context, old []oldTransaction) ([]txn.Outcome, error) {
	asked := make([]txn.Unended, len(old))
	for i, one := range old {
		asked[i] = txn.Unended{Producer: one.Producer, TopicID: one.log.Name.TopicID, Partition: one.log.Name.ID, After: one.After}
	}
	replies, fault := askEach(r.Partitions(), func(cp *Partition) ([]txn.Outcome, *errcode.Error) {
		return callResolve.ask(ctx, r, resolveArgs{target{cp.id}, asked})
	})
	if fault != nil {
		return nil, fault
	}
	return mergeOutcomes(replies, len(old))
}

// mergeOutcomes combines the replies of all coordinators about count transactions.
func mergeOutcomes(replies [][]txn.Outcome, count int) ([]txn.Outcome, error) {
	outcomes := slices.Repeat([]txn.Outcome{txn.Forgotten}, count)
	for _, reply := range replies {
		if len(reply) != count {
			return nil, fmt.Errorf("a coordinator has returned %d outcomes for %d transactions", len(reply), count)
		}
		for i, outcome := range reply {
			if outcome != txn.Forgotten {
				outcomes[i] = outcome
			}
		}
	}
	return outcomes, nil
}
