package service

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/txnrun"
	"github.com/trunkline-mq/trunkline/server/internal/txn"
)

// idleListedMax limits the idle ids of each coordinator partition in a list.
const idleListedMax = 10_000

// mayUseOnlyOwn reports whether the client may act on a private id only if that belongs to its user.
// That is the case if no rule allows or denies the action.
func (c *Caller) mayUseOnlyOwn(action Action, name string) bool {
	isUser := c.svc.users.Load().User(c.User()) != nil
	if !isUser || !strings.HasPrefix(name, access.PrivateTransactionPrefix) {
		return false
	}
	return !c.May(action, Transaction(name)) && !c.IsDenied(action, Transaction(name))
}

func (a transactionAdmin) mayDescribeTransaction(info *TransactionInfo) bool {
	return a.May(Describe, Transaction(info.Name)) || a.mayUseOnlyOwn(Describe, info.Name) && info.User == a.Reference()
}

func (a transactionAdmin) listTransactions(ctx context.Context, r request.ListTransactions) (answer.Transactions, *errcode.Error) {
	idleMax := 0
	if r.All {
		idleMax = idleListedMax
	}
	all, err := a.transactions().List(ctx, idleMax)
	unended := []answer.Transaction{}
	var idle []answer.Transaction
	for i := range all {
		switch info := &all[i]; {
		case !a.mayDescribeTransaction(info):
		case info.Phase == txn.Idle:
			idle = append(idle, a.describeTransaction(info, 0))
		default:
			unended = append(unended, a.describeTransaction(info, 0))
		}
	}
	slices.SortStableFunc(unended, func(x, y answer.Transaction) int { return cmp.Compare(y.AgeSeconds, x.AgeSeconds) })
	return answer.Transactions{Transactions: append(unended, idle...)}, err
}

func (a transactionAdmin) transactionInfo(ctx context.Context, r request.TransactionInfo) (answer.Transaction, *errcode.Error) {
	if !a.mayUseOnlyOwn(Describe, r.Name) {
		if err := a.authorizeTransaction(Describe, r.Name); err != nil {
			return answer.Transaction{}, err
		}
	}
	info, err := a.transactions().Describe(ctx, r.Name)
	if err == nil && !a.mayDescribeTransaction(&info) {
		err = a.authorizeTransaction(Describe, r.Name)
	}
	if err != nil {
		return answer.Transaction{}, err
	}
	described := a.describeTransaction(&info, txn.Serial(r.Serial))
	if topics := info.Waiting().Partitions; len(topics) > 0 {
		readers, _ := a.svc.opt.Groups.ReaderNames(ctx, slices.Collect(maps.Keys(topics))) // the outcome matters more
		described.DelayedGroups = a.describableGroups(readers)
	}
	return described, nil
}

// abortTransaction needs the permission of a holder, which could abort the transaction by fencing it.
func (a transactionAdmin) abortTransaction(ctx context.Context, r request.AbortTransaction) (answer.Transaction, *errcode.Error) {
	abort := txn.Abort{User: a.Reference(), OwnOnly: a.mayUseOnlyOwn(Produce, r.Name), Serial: txn.Serial(r.Serial)}
	if !abort.OwnOnly {
		if err := a.authorizeTransaction(Produce, r.Name); err != nil {
			return answer.Transaction{}, err
		}
	}
	next, err := a.transactions().Do(ctx, txnrun.Request{Name: r.Name, Abort: &abort})
	if err != nil {
		return answer.Transaction{}, err
	}
	info, err := a.transactions().Describe(ctx, r.Name)
	return a.describeTransaction(&info, cmp.Or(abort.Serial, next.Serial-1)), err
}

// describeTransaction leaves out the names that the client may not describe. serial may be 0.
func (a transactionAdmin) describeTransaction(info *TransactionInfo, serial txn.Serial) answer.Transaction {
	t := answer.Transaction{
		ID: info.Name, User: a.svc.users.Load().Resolve(info.User), TimeoutSeconds: info.Timeout.Seconds(),
		ProducerID: info.Producer.ID, ProducerEpoch: info.Producer.Epoch, Groups: a.describableGroups(info.Waiting().Groups),
	}
	since := info.Began
	switch {
	case info.Phase == txn.Open:
		t.State = answer.TransactionOpen
		serial = cmp.Or(serial, info.Serial)
	case info.Phase == txn.Idle:
		t.State = answer.TransactionIdle
		since = info.Updated
	case info.Last.Marker.Commit:
		t.State = answer.TransactionCommitting
	default:
		t.State = answer.TransactionAborting
	}
	t.AgeSeconds = float64(max(time.Since(since).Milliseconds(), 0)) / 1000
	serial = cmp.Or(serial, info.Last.Marker.Serial)
	if serial != 0 {
		t.Serial = int64(serial)
		t.Outcome = string(info.Outcome(serial))
	}
	if serial == info.Last.Marker.Serial {
		t.DecidedBy = string(info.Last.Cause)
	}
	partitions := a.PartitionsOf(info)
	for _, topic := range slices.Sorted(maps.Keys(partitions)) {
		t.Topics = append(t.Topics, answer.TransactionTopic{Topic: topic, Partitions: partitions[topic]})
	}
	if a.May(Describe, Cluster()) {
		t.Error = info.Delay
	}
	return t
}

func (c *Caller) describableGroups(names []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !c.May(Describe, Group(name)) })
}

// OwnTransactions returns how many transactions of this broker's coordinators have not ended. It also returns the age of
// the oldest one among these, and among those in the partitions that it leads.
func (m Monitor) OwnTransactions(ctx context.Context) (count int, oldest time.Duration) {
	if !m.May(Describe, Cluster()) {
		return 0, 0
	}
	all, _ := m.transactions().ListOwn(ctx, 0) // the partitions show those of a coordinator that is not loaded
	oldest = m.transactions().LongestOpen()
	for i := range all {
		oldest = max(oldest, time.Since(all[i].Began))
	}
	return len(all), oldest
}
