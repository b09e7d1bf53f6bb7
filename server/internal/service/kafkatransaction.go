package service

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/classicgroup"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/txnrun"
	"github.com/trunkline-mq/trunkline/server/internal/txn"
)

// This file has the requests that Kafka's clients send to the coordinator of a transactional id. Each is authorised.

// TransactionInfo describes a transactional id.
type TransactionInfo = txnrun.Info

// ErrLateEnd is the cause of an error after which the front end must close the connection.
var ErrLateEnd = txnrun.ErrLateEnd

// KafkaTransaction names the sender of a request.
type KafkaTransaction struct {
	Name       string // a result of group.FromKafka
	Producer   txn.Producer
	Connection uint64 // higher for younger connections
}

// FindTransactionCoordinator returns the broker that runs a transactional id, which need not exist.
func (c *Client) FindTransactionCoordinator(ctx context.Context, name string) (int32, *errcode.Error) {
	if err := c.authorizeTransaction(Describe, name); err != nil {
		return 0, err
	}
	if c.broker.Groups().Topic() == nil && c.broker.Peers().IsMetadataAway() {
		return 0, errMetadataAway
	}
	coordPartition, err := c.transactions().Find(ctx, name, true)
	if err != nil {
		return 0, err
	}
	return c.brokerOf(ctx, coordPartition)
}

// transacting authorises a request and returns the runner of its id, or ErrMoved if another broker has that.
func (c *Client) transacting(ctx context.Context, action Action, name string) (*txnrun.Runner, *errcode.Error) {
	if err := c.authorizeTransaction(action, name); err != nil {
		return nil, err
	}
	coordPartition, err := c.transactions().Find(ctx, name, false)
	if err != nil {
		return nil, err
	}
	if !c.leads(coordPartition) {
		return nil, ErrMoved
	}
	return coordPartition.Current().Transactions(ctx)
}

func (c *Client) transactHere(ctx context.Context, by KafkaTransaction, q txnrun.Request) (txn.Producer, *errcode.Error) {
	ids, err := c.transacting(ctx, Produce, by.Name)
	if err == nil && q.Init != nil {
		err = c.svc.checkTransactionTimeout(q.Init.Timeout, errcode.BadSetting)
	}
	if err != nil {
		return txn.Producer{}, err
	}
	q.Name = by.Name
	q.Connection = txnrun.Connection(by.Connection)
	holder, err := ids.Do(ctx, q)
	return holder.Producer, err
}

// InitTransactions makes the client the holder of an id. by.Producer is zero, unless it is the holder already.
func (c *Client) InitTransactions(ctx context.Context, by KafkaTransaction, timeout time.Duration) (txn.Producer, *errcode.Error) {
	return c.transactHere(ctx, by, txnrun.Request{Init: &txn.Init{User: c.Reference(), Timeout: timeout, Holder: by.Producer}})
}

// AddPartitionsToTransaction adds all partitions or none. If some are refused, it returns an error or nil for each.
func (c *Client) AddPartitionsToTransaction(ctx context.Context, by KafkaTransaction, all []group.Partition) (refusals []*errcode.Error, _ *errcode.Error) {
	if _, err := c.transacting(ctx, Produce, by.Name); err != nil {
		return nil, err
	}
	topics := make([]*broker.Topic, len(all))
	refusals = make([]*errcode.Error, len(all))
	for i, p := range all {
		topics[i], refusals[i] = c.producible(p)
	}
	if slices.Contains(topics, nil) {
		return refusals, nil
	}
	add := txn.Add{Producer: by.Producer}
	for i, t := range topics {
		err := c.broker.UseTransactions(ctx, t.Current())
		if err == nil {
			add.Participants.AddPartition(t.Meta.ID, all[i].ID)
		} else if err.Code != errcode.NotSupported && err.Code != errcode.TopicMirrored { // Produce refuses such a topic, because its response can say why
			return nil, err
		}
	}
	_, err := c.transactHere(ctx, by, txnrun.Request{Add: &add})
	return nil, err
}

// producible returns the topic of a partition to which the client may write.
func (c *Client) producible(p group.Partition) (*broker.Topic, *errcode.Error) {
	t, err := c.topic(Produce, p.Topic)
	if err == nil {
		err = c.Authorize(Produce, written(p.Topic, t)...)
	}
	if err == nil && (p.ID < 0 || int32(p.ID) >= t.Meta.Partitions) {
		_, err = t.Partition(p.ID)
	}
	if err != nil {
		return nil, err
	}
	return t, nil
}

// AddGroupToTransaction lets a transaction commit positions of a group.
func (c *Client) AddGroupToTransaction(ctx context.Context, by KafkaTransaction, name string) *errcode.Error {
	add, err := c.addOfGroup(by, name)
	if err == nil {
		_, err = c.transactHere(ctx, by, txnrun.Request{Add: add})
	}
	return err
}

// CommitOffsetsInTransaction calls StageOffsets when the coordinator of the transaction has confirmed the group. With
// verifyOnly, the client must have added it.
func (c *Client) CommitOffsetsInTransaction(ctx context.Context, by KafkaTransaction, r OffsetCommit, verifyOnly bool) (classicgroup.Code, *errcode.Error) {
	add, err := c.addOfGroup(by, r.Group)
	if err != nil {
		return classicgroup.OK, err
	}
	add.VerifyOnly = verifyOnly
	serial, err := c.serialFor(ctx, by.Name, add)
	if err != nil {
		return classicgroup.OK, err
	}
	return c.StageOffsets(ctx, InTransaction{ID: by.Name, Producer: by.Producer, Serial: serial}, r)
}

func (c *Client) addOfGroup(by KafkaTransaction, name string) (*txn.Add, *errcode.Error) {
	if err := c.authorizeTransaction(Produce, by.Name); err != nil {
		return nil, err
	}
	if err := c.Authorize(Consume, Group(name)); err != nil {
		return nil, err
	}
	return &txn.Add{Producer: by.Producer, Participants: txn.Participants{Groups: []string{name}}}, group.CheckName(name)
}

// EndTransaction commits or aborts, and returns the producer for the next transaction; see txn.End.
func (c *Client) EndTransaction(ctx context.Context, by KafkaTransaction, commit, newEpoch bool) (txn.Producer, *errcode.Error) {
	return c.transactHere(ctx, by, txnrun.Request{End: &txn.End{Producer: by.Producer, Commit: commit, NewEpoch: newEpoch}})
}

// DescribeKafkaTransaction describes an id of this broker.
func (c *Client) DescribeKafkaTransaction(ctx context.Context, name string) (TransactionInfo, *errcode.Error) {
	ids, err := c.transacting(ctx, Describe, name)
	if err != nil {
		return TransactionInfo{}, err
	}
	return ids.Describe(ctx, name)
}

// ListKafkaTransactions returns the ids of this broker that the client may describe.
func (c *Client) ListKafkaTransactions(ctx context.Context) ([]TransactionInfo, *errcode.Error) {
	all, err := c.transactions().ListOwn(ctx, math.MaxInt)
	return slices.DeleteFunc(all, func(info TransactionInfo) bool { return !c.May(Describe, Transaction(info.Name)) }), err
}

// PartitionsOf returns the partitions of a transaction that has not ended, by the names that the client may describe.
func (c *Caller) PartitionsOf(info *TransactionInfo) map[string][]partition.ID {
	all := make(map[string][]partition.ID)
	for topicID, ids := range info.Waiting().Partitions {
		if t := c.broker.Topics().ByID(topicID); t != nil && c.May(Describe, Topic(t.Meta.Name)) {
			all[t.Meta.Name] = ids
		}
	}
	return all
}
