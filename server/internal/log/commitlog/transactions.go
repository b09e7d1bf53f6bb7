package commitlog

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/txnstate"
	"github.com/trunkline-mq/trunkline/server/internal/txn"
)

// WriteMarker ends a transaction in this partition. It waits, fails and calls done as Produce does. A marker whose serial
// has ended is a duplicate. TRANSACTION_BUSY means that an earlier transaction of the producer needs EndUnended first.
func (tx *Transactions) WriteMarker(stop <-chan struct{}, m txn.Marker, done Completion) *errcode.Error {
	marker := record.Marker{ProducerID: m.Producer.ID, ProducerEpoch: m.Producer.Epoch, Commit: m.Commit, CoordinatorEpoch: int32(m.Serial)}
	_, err := tx.queue.addBatches(stop, &Batches{Bytes: marker.Batch(time.Now().UnixMilli()), Records: 1}, done)
	return err
}

// isNumbered reports whether the writer checks a batch against the earlier ones of its producer.
func isNumbered(b record.Batch) bool {
	return (sequence.IsNumbered(b) || b.Control()) && b.Epoch() != record.KeepOffsets
}

// prepareWrite waits until the writer can check a numbered write group. The caller does not hold writeMu yet.
func (tx *Transactions) prepareWrite(g *writeGroup) *errcode.Error {
	if !g.numbered {
		return nil
	}
	for b := range g.batches {
		if b.Transactional() {
			tx.Use()
		}
	}
	g.checksTransactions = tx.inUse()
	if err := tx.awaitState(context.Background()); err != nil {
		return unavailable(tx.cfg.address, err, "nothing was written; try again")
	}
	tx.noteInherited()
	return nil
}

// EndedSerial returns the serial of a producer's last marker in this broker's replica, or 0 if none is known.
func (tx *Transactions) EndedSerial(producerID int64) txn.Serial {
	return tx.tracker.EndedSerial(producerID)
}

// InheritedSerial returns txn.Add.Inherited at the leader.
func (tx *Transactions) InheritedSerial(ctx context.Context, of txn.Producer) (lowest txn.Serial, _ *errcode.Error) {
	if !tx.inUse() {
		return 0, nil
	}
	err := tx.awaitState(ctx)
	if err == nil {
		lowest, err = tx.tracker.Inherited(of)
	}
	if err != nil {
		return 0, unavailable(tx.cfg.address, err, "nothing was written; try again")
	}
	return lowest, nil
}

// Open returns the transactions without a marker, oldest first. It returns nil unless this broker leads.
func (tx *Transactions) Open() []txnstate.Open {
	if !tx.inUse() || tx.route.isRemote() {
		return nil
	}
	return tx.tracker.Open()
}

func (tx *Transactions) answerUndecided(ctx context.Context, end record.Offset) (Reply, error) {
	if !tx.inUse() {
		return Reply{}, nil
	}
	if err := tx.awaitState(ctx); err != nil {
		return Reply{}, err
	}
	records, isInterleaved, err := tx.tracker.Undecided(end)
	return Reply{Undecided: backup.Ranges(records), IsInterleaved: isInterleaved}, err
}

// unended is the completion of a marker that is only for one open transaction at this leader.
type unended struct {
	Outcomes
	open  txnstate.Open
	since record.Epoch
}

// LeaderEpoch implements Fenced.
func (u *unended) LeaderEpoch() record.Epoch { return u.since }

// unendedOf returns the transaction to which a request is limited, or nil.
func unendedOf(w *waiter) *txnstate.Open {
	if u, ok := w.completion.(*unended); ok {
		return &u.open
	}
	return nil
}

// EndUnended writes a marker at the leader, if a result of Open is still open. It ends no serial and no epoch.
func (tx *Transactions) EndUnended(ctx context.Context, open txnstate.Open, commit bool) (written bool, _ *errcode.Error) {
	done := &unended{Outcomes: make(Outcomes, 1), open: open, since: tx.route.Load().since}
	if err := tx.WriteMarker(ctx.Done(), txn.Marker{Producer: open.Producer, Serial: open.After, Commit: commit}, done); err != nil {
		return false, err
	}
	select {
	case o := <-done.Outcomes:
		if o.Err != nil && !errors.Is(o.Err, txnstate.ErrEnded) {
			return false, o.Err
		}
		return o.Err == nil, nil
	case <-ctx.Done():
		return false, errcode.New(errcode.Timeout, "the replicas of "+tx.cfg.address+" have not confirmed the marker yet", "try again")
	}
}

// Producer describes an idempotent or transactional producer of a partition.
type Producer struct {
	sequence.Description
	Ended txn.Serial    // of its last marker; 0: none
	First record.Offset // of its open transaction; -1: none
}

// DescribeProducers returns the producers that the leader remembers, ordered by id.
func (p *Partition) DescribeProducers(ctx context.Context) ([]Producer, *errcode.Error) {
	r := p.route.Load()
	if r.role != roleLeading {
		return nil, notLeader(p.Address())
	}
	err := errors.Join(p.txns.awaitState(ctx), p.derived.producers.Await(scanner{r.log}, ctx.Done())) // first, so that the writer does not wait
	if err == nil {
		err = p.writeMu.lockAsLeader(ctx)
	}
	if err != nil {
		return nil, unavailable(p.Address(), err, "try again")
	}
	defer p.writeMu.Unlock()
	state, err := p.derived.producers.Current(scanner{r.log})
	if err != nil {
		return nil, unavailable(p.Address(), err, "try again")
	}
	return p.txns.describe(state.Producers.Describe()), nil
}

func (tx *Transactions) describe(known map[int64]sequence.Description) (all []Producer) {
	for _, open := range tx.tracker.Open() {
		if _, ok := known[open.Producer.ID]; !ok { // its batches precede the part of the log that package dedup has read
			known[open.Producer.ID] = sequence.Description{ID: open.Producer.ID, Epoch: open.Producer.Epoch, LastSequence: -1, Written: open.Since}
		}
	}
	for _, id := range slices.Sorted(maps.Keys(known)) {
		one := Producer{Description: known[id], Ended: tx.tracker.EndedSerial(id), First: -1}
		if open, ok := tx.tracker.OpenOf(id); ok {
			one.First = open.First
		}
		all = append(all, one)
	}
	return all
}

// CheckDecided refuses the deletion of the records below an offset if an open transaction precedes it.
func (tx *Transactions) CheckDecided(to record.Offset) *errcode.Error {
	if stable := tx.watermark.readBound(); to > stable && tx.inUse() {
		return errcode.New(errcode.OffsetOutOfRange, fmt.Sprintf("%s has an undecided transaction at offset %d, before %d", tx.cfg.address, stable, to),
			"trim to that offset at most, wait for the transaction, or end it with trunkline transaction ls and abort")
	}
	return nil
}
