package service

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/txnrun"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/txn"
)

// TransactionalBatch is a result of LeaderHandle.Admit that belongs to a transaction.
type TransactionalBatch struct {
	Target  LeaderHandle
	Batches commitlog.Batches
	Err     *errcode.Error // set by Enlist
}

// enlisted has the partitions that the coordinator has confirmed for a client's present transaction.
type enlisted struct {
	name       string
	producer   txn.Producer
	serial     txn.Serial
	until      time.Time
	partitions map[leadership]bool
}

type leadership struct {
	log         *commitlog.Partition
	since       record.Epoch
	truncations uint64
}

func (l LeaderHandle) leadership() leadership { return leadership{l.log, l.Since, l.log.Truncations()} }

const (
	// enlistedTime is how long a serial is used without asking again. Partitions remember ended serials much longer.
	enlistedTime = 10 * time.Second
	// enlistTime limits the question. The later requests of the connection wait meanwhile.
	enlistTime = 5 * time.Second
)

// ErrNoCoordinator is the cause of an error for a change that was not made, because the coordinator of its transaction has
// not confirmed it. The client can send it again.
var ErrNoCoordinator = errors.New("the coordinator of the transaction is not available")

func (e *enlisted) has(l LeaderHandle) bool {
	return e.partitions[l.leadership()] && e.serial > l.log.Transactions().EndedSerial(e.producer.ID)
}

// Enlist prepares the batches of one request for LeaderHandle.Produce, or sets their Err. It asks the coordinator once about the
// partitions that are new in the transaction (KIP-890). With verifyOnly, the client must have added them.
func (c *Client) Enlist(ctx context.Context, name string, verifyOnly bool, all []TransactionalBatch) {
	if err := c.authorizeTransaction(Produce, name); err != nil {
		for i := range all {
			all[i].Err = err
		}
		return
	}
	producer := producerOf(all[0].Batches.Bytes)
	known := &c.enlisted
	if known.name != name || known.producer != producer || time.Now().After(known.until) {
		*known = enlisted{name: name, producer: producer}
	}
	add := txn.Add{Producer: producer, VerifyOnly: verifyOnly}
	var asked []*TransactionalBatch
	for i := range all {
		b := &all[i]
		b.Err = c.checkTransactional(ctx, b, producer, verifyOnly)
		switch {
		case b.Err != nil:
		case known.has(b.Target):
			b.setSerial(known.serial)
		default:
			b.Err = b.Target.addTo(ctx, &add)
			if b.Err == nil {
				asked = append(asked, b)
			}
		}
	}
	if len(asked) == 0 {
		return
	}
	serial, err := c.serialFor(ctx, name, &add)
	if serial != known.serial {
		*known = enlisted{name, producer, serial, time.Now().Add(enlistedTime), make(map[leadership]bool)}
	}
	for _, b := range asked {
		b.Err = err
		if err == nil {
			known.partitions[b.Target.leadership()] = true
			b.setSerial(serial)
		}
	}
}

func (l LeaderHandle) addTo(ctx context.Context, add *txn.Add) *errcode.Error {
	if l.topic.Current().MayHaveLostMarkers(l.log.Name.ID) {
		inherited, err := l.log.Transactions().InheritedSerial(ctx, add.Producer)
		if err != nil {
			return err
		}
		if inherited != 0 {
			add.Inherited = min(inherited, cmp.Or(add.Inherited, inherited))
		}
	}
	add.Participants.AddPartition(l.topic.Meta.ID, l.log.Name.ID)
	return nil
}

func producerOf(b record.Batch) txn.Producer {
	return txn.Producer{ID: b.ProducerID(), Epoch: b.ProducerEpoch()}
}

func (b *TransactionalBatch) setSerial(serial txn.Serial) {
	record.Batch(b.Batches.Bytes).SetBase(record.Offset(serial))
}

func (c *Client) checkTransactional(ctx context.Context, b *TransactionalBatch, producer txn.Producer, verifyOnly bool) *errcode.Error {
	t := b.Target.topic.Current()
	switch {
	case producerOf(b.Batches.Bytes) != producer:
		return errcode.New(errcode.BadBatch, "the transactional batches of the request have different producers", "send them in separate requests")
	case verifyOnly:
		return t.CheckTransactions()
	}
	return c.broker.UseTransactions(ctx, t)
}

// serialFor passes an authorised Add to the coordinator.
func (c *Client) serialFor(ctx context.Context, name string, add *txn.Add) (txn.Serial, *errcode.Error) {
	ctx, cancel := context.WithTimeout(ctx, enlistTime)
	defer cancel()
	holder, err := c.transactions().Do(ctx, txnrun.Request{Name: name, Add: add})
	if err != nil && err.Code.Retriable() {
		return 0, errcode.Wrap(errcode.StorageUnavailable, ErrNoCoordinator, ErrNoCoordinator.Error()+": "+err.What, "nothing was written; try again")
	}
	return holder.Serial, err
}
