package kafka

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/classicgroup"
	"github.com/trunkline-mq/trunkline/server/internal/service"
	"github.com/trunkline-mq/trunkline/server/internal/txn"
)

var transactionCodes = map[errcode.Code]*kerr.Error{
	errcode.NotAllowed:         kerr.GroupAuthorizationFailed,
	errcode.BadName:            kerr.InvalidRequest,
	errcode.TooLarge:           kerr.InvalidRequest,
	errcode.BadSetting:         kerr.InvalidTransactionTimeout,
	errcode.ProducerFenced:     kerr.ProducerFenced,
	errcode.TransactionAborted: kerr.ProducerFenced,
	errcode.TransactionBusy:    kerr.ConcurrentTransactions,
	errcode.TransactionState:   kerr.InvalidTxnState,
	errcode.UnknownTransaction: kerr.InvalidProducerIDMapping,
	errcode.ShuttingDown:       kerr.NotCoordinator,
}

// transactionCode returns Kafka's code for the outcome of a request to the coordinator of a transactional id. knowsFenced
// is true for the versions that have PRODUCER_FENCED.
func (c *conn) transactionCode(err *errcode.Error, knowsFenced bool) int16 {
	switch {
	case err == nil:
		return 0
	case errors.Is(err, service.ErrTransactionDenied):
		return kerr.TransactionalIDAuthorizationFailed.Code
	case errors.Is(err, service.ErrMoved):
		return kerr.NotCoordinator.Code
	case errors.Is(err, service.ErrLoading):
		return kerr.CoordinatorLoadInProgress.Code
	}
	known := transactionCodes[err.Code]
	needsText := known == nil || known == kerr.InvalidRequest
	if needsText && c.srv.warnings.Allow() { // the responses have none
		c.srv.opt.Logger.Warn("request of a Kafka client about a transaction failed; about one per second is logged", "client", c.client.Address(), "err", err)
	}
	if known == kerr.ProducerFenced && !knowsFenced {
		known = kerr.InvalidProducerEpoch
	}
	return cmp.Or(known, kerr.CoordinatorNotAvailable).Code
}

func (c *conn) transaction(id string, producerID int64, epoch int16) service.KafkaTransaction {
	return service.KafkaTransaction{Name: group.FromKafka(id), Producer: txn.Producer{ID: producerID, Epoch: epoch}, Connection: c.id}
}

func (c *conn) initProducerID(ctx context.Context, r *kmsg.InitProducerIDRequest) kmsg.Response {
	refuse := func(code int16) kmsg.Response {
		return &kmsg.InitProducerIDResponse{ErrorCode: code, ProducerID: -1, ProducerEpoch: -1}
	}
	if r.TransactionalID == nil {
		id, err := c.client.NewProducerID()
		if err != nil {
			return refuse(kerr.ClusterAuthorizationFailed.Code)
		}
		return &kmsg.InitProducerIDResponse{ProducerID: id}
	}
	if (r.ProducerID == -1) != (r.ProducerEpoch == -1) {
		return refuse(kerr.InvalidRequest.Code)
	}
	by := c.transaction(*r.TransactionalID, r.ProducerID, r.ProducerEpoch)
	if r.ProducerID == -1 {
		by.Producer = txn.Producer{}
	}
	producer, err := c.client.InitTransactions(ctx, by, time.Duration(r.TransactionTimeoutMillis)*time.Millisecond)
	if err != nil {
		return refuse(c.transactionCode(err, r.Version >= 4))
	}
	return &kmsg.InitProducerIDResponse{ProducerID: producer.ID, ProducerEpoch: producer.Epoch}
}

func (c *conn) addPartitionsToTxn(ctx context.Context, r *kmsg.AddPartitionsToTxnRequest) kmsg.Response {
	var all []group.Partition
	for _, t := range r.Topics {
		all = appendPlaces(all, t.Topic, t.Partitions)
	}
	refusals, err := c.client.AddPartitionsToTransaction(ctx, c.transaction(r.TransactionalID, r.ProducerID, r.ProducerEpoch), all)
	shared := c.transactionCode(err, r.Version >= 2)
	res := kmsg.NewPtrAddPartitionsToTxnResponse()
	for _, t := range r.Topics {
		topic := kmsg.AddPartitionsToTxnResponseTopic{Topic: t.Topic}
		for _, id := range t.Partitions {
			one := kmsg.AddPartitionsToTxnResponseTopicPartition{Partition: id, ErrorCode: shared}
			if len(refusals) > 0 {
				one.ErrorCode = cmp.Or(positionCode(refusals[0]), kerr.OperationNotAttempted.Code)
				refusals = refusals[1:]
			}
			topic.Partitions = append(topic.Partitions, one)
		}
		res.Topics = append(res.Topics, topic)
	}
	return res
}

func (c *conn) addOffsetsToTxn(ctx context.Context, r *kmsg.AddOffsetsToTxnRequest) kmsg.Response {
	err := c.client.AddGroupToTransaction(ctx, c.transaction(r.TransactionalID, r.ProducerID, r.ProducerEpoch), group.FromKafka(r.Group))
	return &kmsg.AddOffsetsToTxnResponse{ErrorCode: c.transactionCode(err, r.Version >= 2)}
}

// The versions of TxnOffsetCommit from which a client knows TRANSACTION_ABORTABLE, and from which it adds its group.
const offsetsAbortable, offsetsAdd = 4, 5

func (c *conn) txnOffsetCommit(ctx context.Context, r *kmsg.TxnOffsetCommitRequest) kmsg.Response {
	var all []service.Offset
	for _, t := range r.Topics {
		for _, p := range t.Partitions {
			all = append(all, newOffset(place(t.Topic, p.Partition), p.Offset, p.LeaderEpoch, p.Metadata))
		}
	}
	commit := service.OffsetCommit{Group: group.FromKafka(r.Group), By: identity(r.MemberID, r.InstanceID), Generation: r.Generation, Offsets: all}
	by := c.transaction(r.TransactionalID, r.ProducerID, r.ProducerEpoch)
	outcome, err := c.client.CommitOffsetsInTransaction(ctx, by, commit, r.Version < offsetsAdd)
	shared := c.txnOffsetCode(outcome, err, r.Version)
	res := kmsg.NewPtrTxnOffsetCommitResponse()
	for _, t := range r.Topics {
		topic := kmsg.TxnOffsetCommitResponseTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			one := kmsg.TxnOffsetCommitResponseTopicPartition{Partition: p.Partition, ErrorCode: cmp.Or(positionCode(all[0].Err), shared)}
			topic.Partitions = append(topic.Partitions, one)
			all = all[1:]
		}
		res.Topics = append(res.Topics, topic)
	}
	return res
}

// txnOffsetCode works like groupCode. The refusals of the transaction's coordinator have the codes of Produce.
func (c *conn) txnOffsetCode(outcome classicgroup.Code, err *errcode.Error, version int16) int16 {
	switch {
	case err == nil:
	case err.Code == errcode.TransactionState && version >= offsetsAbortable:
		return kerr.TransactionAbortable.Code
	case err.Code == errcode.TransactionState, err.Code == errcode.TransactionAborted, err.Code == errcode.ProducerFenced,
		err.Code == errcode.UnknownTransaction, errors.Is(err, service.ErrTransactionDenied):
		return code(err)
	}
	return c.groupCode(withoutEpochs(outcome), err, kerr.IllegalGeneration)
}

func (c *conn) endTxn(ctx context.Context, r *kmsg.EndTxnRequest) kmsg.Response {
	next, err := c.client.EndTransaction(ctx, c.transaction(r.TransactionalID, r.ProducerID, r.ProducerEpoch), r.Commit, r.Version >= 5)
	switch {
	case err == nil:
		return &kmsg.EndTxnResponse{ProducerID: next.ID, ProducerEpoch: next.Epoch}
	case errors.Is(err, service.ErrLateEnd):
		c.warn(service.ErrLateEnd)
		c.abort()
		return nil
	}
	return &kmsg.EndTxnResponse{ErrorCode: c.transactionCode(err, r.Version >= 2), ProducerID: -1, ProducerEpoch: -1}
}
