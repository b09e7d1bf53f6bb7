package coordinator

import (
	"context"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
	"github.com/trunkline-mq/trunkline/server/internal/txn"
)

// InTransaction names an open transaction that has the group as a participant.
type InTransaction struct {
	ID       string       `json:"id"`
	Producer txn.Producer `json:"producer"`
	Serial   txn.Serial   `json:"serial"`
}

func (in InTransaction) key() entry.TransactionKey {
	return entry.TransactionKey{ProducerID: in.Producer.ID, Serial: in.Serial}
}

// pendingSet has the changes that transactions have staged in a group. The group's lock guards it.
type pendingSet struct {
	transactions map[entry.TransactionKey]*pendingTransaction
	weight       int // of all transactions
	lastHolder   group.Holder
	producers    map[int64]*seenProducer // by producer id; at most producersMax
	isLookingUp  bool                    // a goroutine asks for the outcomes of old transactions
}

// pendingTransaction is a transaction whose end is not stored.
type pendingTransaction struct {
	entry.Pending
	holder    group.Holder
	lookupAt  time.Time // when its coordinator is asked for the outcome
	inherited bool      // from an earlier term
	// outcome is Undecided until the marker. The changes of a commit are applied at once, and never taken back: if their
	// entry is lost, the log still has them as pending.
	outcome txn.Outcome
}

const (
	// pendingMax limits the weight of a group's pending changes, so that they fit into one entry. A position weighs 1.
	pendingMax = 25_000
	// acksPerPosition is how many acknowledgements weigh as much as a position.
	acksPerPosition = 10
)

func weightOf(p *entry.Pending) int {
	weight := 1 + len(p.ID)/entry.PositionBytes
	for _, c := range p.Changes {
		weight += 1 + len(c.Metadata)/entry.PositionBytes + len(c.Acks)/acksPerPosition
	}
	return weight
}

// holderLocked returns the holder that a transaction has, or gets if it is added next.
func (ps *pendingSet) holderLocked(key entry.TransactionKey) group.Holder {
	if t := ps.transactions[key]; t != nil {
		return t.holder
	}
	return ps.lastHolder + 1
}

// snapshotLocked adds the undecided transactions to the first entry of a snapshot.
func (ps *pendingSet) snapshotLocked(e *entry.Entry) {
	for _, t := range ps.transactions {
		if t.outcome == txn.Undecided {
			e.Pending = append(e.Pending, t.Pending)
		}
	}
}

// putPendingLocked adds a transaction, or replaces its changes.
func (g *Group) putPendingLocked(p entry.Pending) *pendingTransaction {
	t := g.pending.transactions[p.TransactionKey]
	if t == nil {
		g.pending.lastHolder++
		t = &pendingTransaction{holder: g.pending.lastHolder, lookupAt: time.Now().Add(lookupAfter), outcome: txn.Undecided}
	} else {
		g.removePendingLocked(t)
	}
	t.Pending = p
	put(&g.pending.transactions, p.TransactionKey, t)
	g.pending.weight += weightOf(&p)
	g.room.staged = g.pending.weight
	for _, c := range p.Changes {
		g.state.AddPending(c.At(), c.TopicID, c.Order)
	}
	g.scheduleLocked(lookupAfter)
	return t
}

func (g *Group) removePendingLocked(t *pendingTransaction) {
	delete(g.pending.transactions, t.TransactionKey)
	g.pending.weight -= weightOf(&t.Pending)
	g.room.staged = g.pending.weight
	g.recountLocked()
	for _, c := range t.Changes {
		g.state.RemovePending(c.At(), c.TopicID)
	}
}

// restorePendingLocked takes the transactions of an earlier term, after the positions.
func (g *Group) restorePendingLocked(s *entry.State) {
	for _, stored := range s.Pending {
		t := g.putPendingLocked(stored)
		t.inherited = true
		for _, c := range t.Changes {
			p := g.deliveredLocked(c.At(), c.TopicID)
			if p == nil || overrides(g.state.Stored(c.At()), &c) {
				continue
			}
			end, isCut := g.env.lostSince(&c)
			for _, off := range c.Acks {
				if !isCut || off < end || group.IsSpare(off) {
					p.records.Reserve(off, t.holder)
				}
			}
		}
	}
}

// overrides reports whether a position was set by a commit or seek that is later than a change.
func overrides(p group.StoredPosition, c *entry.Change) bool { return p.Order >= c.Order }

// deliveredLocked returns a partition if the group delivers its records, or nil.
func (g *Group) deliveredLocked(at group.Partition, topicID string) *sharedPartition {
	if p := g.delivered.partitionLocked(at); p != nil && p.topicID == topicID {
		return p
	}
	return nil
}

// lostSince reports whether a partition has had an unclean election after a change, and where its log ended then.
func (env *environment) lostSince(c *entry.Change) (end record.Offset, isCut bool) {
	t := env.topics.lookup(c.Topic)
	if !hasPartition(t, c.TopicID, c.Partition) {
		return 0, false
	}
	a, _ := env.logs.assignment(t, c.Partition)
	return a.Truncations().EndAfter(c.Epoch)
}

// PendingPartitions returns the partitions whose positions a transaction may still move. Call it before the positions
// are read.
func (c *Coordinator) PendingPartitions(ctx context.Context, name string) (all map[group.Partition]bool, _ *errcode.Error) {
	g, err := c.groups.lookup(ctx, name)
	if err != nil {
		return nil, err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, t := range g.pending.transactions {
		for _, change := range t.Changes {
			if topic := c.env.topics.lookup(change.Topic); topic == nil || topic.Meta.ID == change.TopicID {
				put(&all, change.At(), true)
			}
		}
	}
	return all, nil
}
