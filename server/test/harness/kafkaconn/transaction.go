package kafkaconn

import (
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Transaction builds the requests of a transactional producer.
type Transaction struct {
	ID         string
	ProducerID int64
	Epoch      int16
	// NewEpochs selects the versions with the second part of KIP-890.
	NewEpochs bool

	sequences map[string]int32 // by partition, in this epoch
}

func (t *Transaction) version(old, withNewEpochs int16) int16 {
	if t.NewEpochs {
		return withNewEpochs
	}
	return old
}

// Follow takes the producer id and the epoch from a response that has them.
func (t *Transaction) Follow(response kmsg.Response) {
	if Code(response) != 0 {
		return
	}
	switch r := response.(type) {
	case *kmsg.InitProducerIDResponse:
		*t = Transaction{ID: t.ID, ProducerID: r.ProducerID, Epoch: r.ProducerEpoch, NewEpochs: t.NewEpochs}
	case *kmsg.EndTxnResponse:
		if t.NewEpochs {
			*t = Transaction{ID: t.ID, ProducerID: r.ProducerID, Epoch: r.ProducerEpoch, NewEpochs: true}
		}
	}
}

// Init returns the first request of a new process.
func (t *Transaction) Init(timeout time.Duration) *kmsg.InitProducerIDRequest {
	return &kmsg.InitProducerIDRequest{
		Version: t.version(4, 5), TransactionalID: new(t.ID), TransactionTimeoutMillis: int32(timeout.Milliseconds()), ProducerID: -1, ProducerEpoch: -1,
	}
}

// AddPartition returns a request for one partition.
func (t *Transaction) AddPartition(topic string, partition int32) *kmsg.AddPartitionsToTxnRequest {
	return &kmsg.AddPartitionsToTxnRequest{
		Version: 3, TransactionalID: t.ID, ProducerID: t.ProducerID, ProducerEpoch: t.Epoch,
		Topics: []kmsg.AddPartitionsToTxnRequestTopic{{Topic: topic, Partitions: []int32{partition}}},
	}
}

// Produce returns a request with the next batch for a partition.
func (t *Transaction) Produce(topic string, partition int32, values ...string) *kmsg.ProduceRequest {
	return t.ProduceBatch(topic, partition, Batch(values...))
}

// ProduceBatch is Produce for a given batch, which it changes.
func (t *Transaction) ProduceBatch(topic string, partition int32, batch record.Batch) *kmsg.ProduceRequest {
	if t.sequences == nil {
		t.sequences = make(map[string]int32)
	}
	key := fmt.Sprint(topic, "/", partition)
	batch.SetProducer(t.ProducerID, t.Epoch, t.sequences[key])
	batch.SetTransactional(true)
	t.sequences[key] += int32(batch.Count())
	r := Produce(topic, partition, batch)
	r.Version = t.version(10, 12)
	r.TransactionID = new(t.ID)
	return r
}

// AddGroup returns a request that adds a group.
func (t *Transaction) AddGroup(group string) *kmsg.AddOffsetsToTxnRequest {
	return &kmsg.AddOffsetsToTxnRequest{Version: 3, TransactionalID: t.ID, ProducerID: t.ProducerID, ProducerEpoch: t.Epoch, Group: group}
}

// CommitOffset returns a request for partition 0 that names no member.
func (t *Transaction) CommitOffset(group, topic string, next int64) *kmsg.TxnOffsetCommitRequest {
	return &kmsg.TxnOffsetCommitRequest{
		Version: t.version(3, 5), TransactionalID: t.ID, ProducerID: t.ProducerID, ProducerEpoch: t.Epoch, Group: group, Generation: -1,
		Topics: []kmsg.TxnOffsetCommitRequestTopic{{Topic: topic, Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: next, LeaderEpoch: -1}}}},
	}
}

// End returns a request that commits or aborts.
func (t *Transaction) End(commit bool) *kmsg.EndTxnRequest {
	return &kmsg.EndTxnRequest{Version: t.version(3, 5), TransactionalID: t.ID, ProducerID: t.ProducerID, ProducerEpoch: t.Epoch, Commit: commit}
}
