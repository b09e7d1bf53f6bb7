package roster

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/txnrun"
	"github.com/trunkline-mq/trunkline/server/internal/txn"
)

var (
	callTransact     = newTransactionCall("transact", serveTransact)
	callTransaction  = newTransactionCall("transaction", serveTransaction)
	callTransactions = newTransactionCall("transactions", serveTransactions)
	callReaderNames  = newCall("reader_names", serveReaderNames)
)

func newTransactionCall[A arguments, R any](name string, serve func(context.Context, *txnrun.Runner, A) (R, *errcode.Error)) coordinatorCall[A, R] {
	return newCall(name, func(ctx context.Context, _ *Roster, c *term, args A) (got R, _ *errcode.Error) {
		ids, fault := c.Transactions(ctx)
		if fault != nil {
			return got, fault
		}
		return serve(ctx, ids, args)
	})
}

type transactArgs struct {
	target
	txnrun.Request
}

func serveTransact(ctx context.Context, ids *txnrun.Runner, a transactArgs) (txnrun.Holder, *errcode.Error) {
	return ids.Do(ctx, a.Request)
}

func serveTransaction(ctx context.Context, ids *txnrun.Runner, a nameArgs) (txnrun.Info, *errcode.Error) {
	return ids.Describe(ctx, a.Name)
}

type transactionsArgs struct {
	target
	IdleMax int `json:"idle_max,omitempty"`
}

func serveTransactions(_ context.Context, ids *txnrun.Runner, a transactionsArgs) ([]txnrun.Info, *errcode.Error) {
	return ids.List(a.IdleMax), nil
}

// Transactions passes requests about transactional ids to their coordinators. Package txnrun describes them.
type Transactions struct{ roster *Roster }

// Transactions returns the way to the transactional ids.
func (r *Roster) Transactions() Transactions { return Transactions{r} }

// Find works like Roster.Find.
func (ts Transactions) Find(ctx context.Context, name string, create bool) (*Partition, *errcode.Error) {
	return ts.roster.Find(ctx, catalog.TransactionGroup(name), create)
}

// Do makes one attempt. After a retriable error, the request may have taken effect or may still do so.
func (ts Transactions) Do(ctx context.Context, q txnrun.Request) (txnrun.Holder, *errcode.Error) {
	cp, fault := ts.Find(ctx, q.Name, q.Init != nil)
	if fault != nil {
		return txnrun.Holder{}, fault
	}
	return callTransact.askUntilMoved(ctx, cp, transactArgs{target{cp.id}, q})
}

// Describe returns the stored state of an id.
func (ts Transactions) Describe(ctx context.Context, name string) (txnrun.Info, *errcode.Error) {
	cp, fault := ts.Find(ctx, name, false)
	if fault != nil {
		return txnrun.Info{}, fault
	}
	return callTransaction.askPatiently(ctx, ts.roster, nameArgs{target: target{cp.id}, Name: name})
}

func (ts Transactions) stateOf(ctx context.Context, name string) (txn.State, *errcode.Error) {
	info, fault := ts.Describe(ctx, name)
	return info.State, fault
}

// List returns the results of Runner.List of all coordinators, by name. With an error, it returns those that it has.
func (ts Transactions) List(ctx context.Context, idleMax int) ([]txnrun.Info, *errcode.Error) {
	return ts.list(ctx, ts.roster.Partitions(), idleMax)
}

// ListOwn works like List for the coordinators of this broker.
func (ts Transactions) ListOwn(ctx context.Context, idleMax int) ([]txnrun.Info, *errcode.Error) {
	b := ts.roster.broker
	isElsewhere := func(cp *Partition) bool { return b.InCluster() && b.Groups().Leader(cp.id) != b.ID() }
	return ts.list(ctx, slices.DeleteFunc(slices.Clone(ts.roster.Partitions()), isElsewhere), idleMax)
}

func (ts Transactions) list(ctx context.Context, partitions []*Partition, idleMax int) ([]txnrun.Info, *errcode.Error) {
	if ts.roster.broker.Groups().Topic() == nil {
		return nil, nil
	}
	replies, fault := askEach(partitions, func(cp *Partition) ([]txnrun.Info, *errcode.Error) {
		return callTransactions.askPatiently(ctx, ts.roster, transactionsArgs{target{cp.id}, idleMax})
	})
	all := slices.Concat(replies...)
	slices.SortFunc(all, func(a, b txnrun.Info) int { return strings.Compare(a.Name, b.Name) })
	return all, fault
}

type readerNamesArgs struct {
	target
	TopicIDs []string `json:"topic_ids"`
}

func serveReaderNames(ctx context.Context, r *Roster, c *term, a readerNamesArgs) (names []string, _ *errcode.Error) {
	if fault := c.Wait(ctx); fault != nil {
		return nil, fault
	}
	for _, id := range a.TopicIDs {
		if t := r.broker.Topics().ByID(id); t != nil {
			names = append(names, c.ReaderNames(t)...)
		}
	}
	return names, nil
}

// readerNamesTime is how long ReaderNames waits for other brokers.
const readerNamesTime = time.Second

// ReaderNames returns the groups that read any of some topics, in order. With an error, some may be missing.
func (r *Roster) ReaderNames(ctx context.Context, topicIDs []string) ([]string, *errcode.Error) {
	ctx, cancel := context.WithTimeout(ctx, readerNamesTime)
	defer cancel()
	replies, fault := askEach(r.Partitions(), func(cp *Partition) ([]string, *errcode.Error) {
		return callReaderNames.ask(ctx, r, readerNamesArgs{target{cp.id}, topicIDs})
	})
	names := slices.Concat(replies...)
	slices.Sort(names)
	return slices.Compact(names), fault
}

// ClaimTransaction implements txnrun.Host. A single server stores the slot too, because the metadata has no other trace of
// an id.
func (cp *Partition) ClaimTransaction(ctx context.Context, name string) *errcode.Error {
	if fault := cp.claim(ctx, catalog.SlotOf(catalog.TransactionGroup(name))); fault != nil {
		return fault
	}
	cp.roster.claimTransactionSlots(ctx)
	return nil
}
