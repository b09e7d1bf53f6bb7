package kafka

import (
	"cmp"
	"context"
	"maps"
	"regexp"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/service"
	"github.com/trunkline-mq/trunkline/server/internal/txn"
)

// transactionStates has all of Kafka's names. The last two never occur here.
var transactionStates = []string{"Empty", "Ongoing", "PrepareCommit", "PrepareAbort", "CompleteCommit", "CompleteAbort", "PrepareEpochFence", "Dead"}

func transactionState(s *txn.State) string {
	decision := "Abort"
	if s.Last.Marker.Commit {
		decision = "Commit"
	}
	switch {
	case s.Phase == txn.Open:
		return "Ongoing"
	case s.Phase == txn.Ending:
		return "Prepare" + decision
	case s.Last.Cause != "" && s.Last.Marker.Serial == s.Serial-1:
		return "Complete" + decision
	}
	return "Empty"
}

func (c *conn) describeTransactions(ctx context.Context, r *kmsg.DescribeTransactionsRequest) kmsg.Response {
	res := kmsg.NewPtrDescribeTransactionsResponse()
	seen := make(map[string]bool)
	for _, id := range r.TransactionalIDs {
		if !seen[id] { // a short request must not cause a huge response
			seen[id] = true
			res.TransactionStates = append(res.TransactionStates, c.describeTransaction(ctx, id))
		}
	}
	return res
}

func (c *conn) describeTransaction(ctx context.Context, id string) kmsg.DescribeTransactionsResponseTransactionState {
	one := kmsg.DescribeTransactionsResponseTransactionState{TransactionalID: id}
	info, err := c.client.DescribeKafkaTransaction(ctx, group.FromKafka(id))
	if err != nil {
		one.ErrorCode = c.transactionCode(err, true)
		if err.Code == errcode.UnknownTransaction {
			one.ErrorCode = kerr.TransactionalIDNotFound.Code
		}
		return one
	}
	one.State = transactionState(&info.State)
	one.TimeoutMillis = int32(info.Timeout.Milliseconds())
	one.ProducerID = info.Producer.ID
	one.ProducerEpoch = info.Producer.Epoch
	one.StartTimestamp = -1
	if info.Phase != txn.Idle {
		one.StartTimestamp = info.Began.UnixMilli()
	}
	partitions := c.client.PartitionsOf(&info)
	for _, name := range slices.Sorted(maps.Keys(partitions)) {
		topic := kmsg.DescribeTransactionsResponseTransactionStateTopic{Topic: name}
		for _, id := range partitions[name] {
			topic.Partitions = append(topic.Partitions, int32(id))
		}
		one.Topics = append(one.Topics, topic)
	}
	return one
}

// patternBytesMax limits the time for matching all ids.
const patternBytesMax = 4096

// wholeMatcher returns a test for the texts that match a pattern as a whole, or nil if it is invalid. An empty pattern
// matches all.
func wholeMatcher(pattern *string) func(string) bool {
	if pattern == nil || *pattern == "" {
		return func(string) bool { return true }
	}
	if len(*pattern) > patternBytesMax {
		return nil
	}
	compiled, err := regexp.Compile("^(?:" + *pattern + ")$")
	if err != nil {
		return nil
	}
	return compiled.MatchString
}

func (c *conn) listTransactions(ctx context.Context, r *kmsg.ListTransactionsRequest) kmsg.Response {
	matches := wholeMatcher(r.TransactionalIDPattern)
	if matches == nil {
		return &kmsg.ListTransactionsResponse{ErrorCode: kerr.InvalidRegularExpression.Code}
	}
	all, err := c.client.ListKafkaTransactions(ctx)
	if err != nil { // clients repeat the request only after this code
		return &kmsg.ListTransactionsResponse{ErrorCode: kerr.CoordinatorLoadInProgress.Code}
	}
	res := kmsg.NewPtrListTransactionsResponse()
	for _, state := range r.StateFilters {
		if !slices.Contains(transactionStates, state) {
			res.UnknownStateFilters = append(res.UnknownStateFilters, state)
		}
	}
	slices.Sort(r.StateFilters)
	slices.Sort(r.ProducerIDFilters)
	for i := range all {
		info := &all[i]
		one := kmsg.ListTransactionsResponseTransactionState{
			TransactionalID: group.ToKafka(info.Name), ProducerID: info.Producer.ID, TransactionState: transactionState(&info.State),
		}
		isOld := r.DurationFilterMillis < 0 || info.Phase != txn.Idle && time.Since(info.Began).Milliseconds() > r.DurationFilterMillis
		isSelected := passes(r.StateFilters, one.TransactionState) && passes(r.ProducerIDFilters, one.ProducerID)
		if isOld && isSelected && matches(one.TransactionalID) {
			res.TransactionStates = append(res.TransactionStates, one)
		}
	}
	return res
}

// passes reports whether a sorted filter is empty or has a value.
func passes[T string | int64](filter []T, value T) bool {
	_, found := slices.BinarySearch(filter, value)
	return found || len(filter) == 0
}

func (c *conn) describeProducers(ctx context.Context, r *kmsg.DescribeProducersRequest) kmsg.Response {
	res := kmsg.NewPtrDescribeProducersResponse()
	seen := make(map[service.At]bool)
	for _, t := range r.Topics {
		topic := kmsg.DescribeProducersResponseTopic{Topic: t.Topic}
		for _, id := range t.Partitions {
			at := service.At{Topic: t.Topic, Partition: partition.ID(id), Epoch: service.AnyEpoch}
			if seen[at] {
				continue
			}
			seen[at] = true
			producers, err := c.producersOf(ctx, at)
			one := kmsg.DescribeProducersResponseTopicPartition{Partition: id, ErrorCode: readCode(err), ErrorMessage: message(err), ActiveProducers: producers}
			topic.Partitions = append(topic.Partitions, one)
		}
		res.Topics = append(res.Topics, topic)
	}
	return res
}

type activeProducer = kmsg.DescribeProducersResponseTopicPartitionActiveProducer

func (c *conn) producersOf(ctx context.Context, at service.At) (all []activeProducer, _ *errcode.Error) {
	led, err := c.client.Lead(ctx, service.Consume, at)
	if err != nil {
		return nil, err
	}
	producers, err := led.Producers(ctx)
	for _, p := range producers {
		all = append(all, activeProducer{
			ProducerID: p.ID, ProducerEpoch: int32(p.Epoch), LastSequence: int32(p.LastSequence), LastTimestamp: p.Written.UnixMilli(),
			CoordinatorEpoch: cmp.Or(int32(p.Ended), -1), CurrentTxnStartOffset: int64(p.First),
		})
	}
	return all, err
}
