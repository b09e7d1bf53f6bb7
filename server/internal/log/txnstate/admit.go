package txnstate

import (
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/txn"
)

// OpenMax limits the open transactions of a partition. Their producers cannot leave its sequence.Table.
const OpenMax = sequence.ProducersMax / 2

// ErrEnded refuses a marker for a certain transaction that is not open any more.
var ErrEnded = errcode.New(errcode.TransactionState, "the transaction has ended in this partition", "begin the next one")

var errEarlierOpen = errcode.New(errcode.TransactionBusy, "an earlier transaction of the producer is still open in this partition",
	"try again; its leader asks the coordinator for the outcome")

var errTooManyOpen = errcode.New(errcode.TransactionBusy, fmt.Sprintf("a partition can have at most %d open transactions", OpenMax),
	"try again, or use fewer producers")

// producer is what the writer's checks need of a producer.
type producer struct {
	last   ending
	isOpen bool // the other fields describe that transaction
	first  record.Offset
	epoch  int16
	serial txn.Serial // 0: unknown
}

func (s *state) producer(id int64) producer {
	if p, ok := s.trial[id]; ok {
		return p
	}
	if t := s.Open[id]; t != nil {
		return producer{last: s.Ended[id], isOpen: true, first: t.First, epoch: t.Producer.Epoch, serial: t.serial}
	}
	return producer{last: s.Ended[id]}
}

// serialOf returns the serial of a transactional batch that has no offset yet.
func serialOf(b record.Batch) txn.Serial { return txn.Serial(b.BaseOffset()) }

func (s *state) checkRecords(b record.Batch) *errcode.Error {
	id := b.ProducerID()
	p := s.producer(id)
	epoch := b.ProducerEpoch()
	switch {
	case epoch < max(p.last.Epoch, p.epoch):
		return errcode.New(errcode.ProducerFenced, fmt.Sprintf("epoch %d of producer %d has ended", epoch, id), "stop this producer, or start it again")
	case !b.Transactional() && p.isOpen:
		return errcode.New(errcode.TransactionState,
			fmt.Sprintf("producer %d has an open transaction, and the batch is not part of it", id), "commit or abort it first")
	case !b.Transactional():
		return nil
	case serialOf(b) <= p.last.Serial || serialOf(b) < p.serial:
		return ErrEnded
	case p.isOpen && (epoch != p.epoch || p.serial != 0 && serialOf(b) != p.serial):
		return errEarlierOpen
	case !p.isOpen && len(s.Open)+len(s.trial) >= OpenMax:
		return errTooManyOpen
	}
	return nil
}

func (s *state) checkMarker(b record.Batch, only *Open) sequence.Verdict {
	m, err := b.Marker()
	if err != nil {
		return sequence.Verdict{Err: errcode.Wrap(errcode.BadBatch, err, "a transaction marker cannot be read", "send it again")}
	}
	p := s.producer(m.ProducerID)
	serial := txn.Serial(m.CoordinatorEpoch)
	isLaterCommit := m.Commit && m.ProducerEpoch > p.epoch && p.serial != 0 && serial > p.serial
	switch {
	case only != nil:
		if !p.isOpen || p.first != only.First {
			return sequence.Verdict{Err: ErrEnded}
		}
	case serial <= p.last.Serial && p.last.Serial > 0:
		return sequence.Verdict{Duplicate: true, Original: p.last.Offset}
	case !p.isOpen:
	case m.ProducerEpoch < p.epoch || serial < p.serial: // it is late, and its original is forgotten
		return sequence.Verdict{Duplicate: true, Original: p.first}
	case m.ProducerEpoch-1 > p.epoch || isLaterCommit:
		return sequence.Verdict{Err: errEarlierOpen}
	}
	return sequence.Verdict{}
}

func (s *state) admit(b record.Batch, base record.Offset) {
	p := s.producer(b.ProducerID())
	if b.Control() {
		m, _ := b.Marker() // checkMarker has read it
		s.trial[m.ProducerID] = producer{last: p.last.after(m, base)}
	} else if b.Transactional() && !p.isOpen {
		s.trial[b.ProducerID()] = producer{last: p.last, isOpen: true, first: base, epoch: b.ProducerEpoch(), serial: serialOf(b)}
	}
}

// Group checks the numbered batches and the markers of one write group. Only the write has a lasting effect. The holder
// of Options.Writer uses it. The zero Group admits everything.
type Group struct {
	tracker *Tracker
	state   *state // only that holder changes the fields that the checks read
}

// BeginGroup begins a write group.
func (t *Tracker) BeginGroup() (g Group, _ error) {
	err := t.inspect(func(s *state) {
		clear(s.trial)
		g = Group{t, s}
	})
	return g, err
}

// Check decides about a batch. If only is not nil, a marker is written exactly if that transaction is open.
func (g Group) Check(b record.Batch, only *Open) sequence.Verdict {
	switch {
	case g.state == nil:
		return sequence.Verdict{}
	case b.Control():
		return g.state.checkMarker(b, only)
	}
	err := g.state.checkRecords(b)
	if t := g.tracker; err == errTooManyOpen && time.Since(t.warned) >= time.Minute {
		t.warned = time.Now()
		t.opt.Logger.Warn("partition has reached its limit of open transactions, and refuses new ones", "partition", t.opt.Name.Address(), "limit", OpenMax)
	}
	return sequence.Verdict{Err: err}
}

// Admit notes that a checked batch will be written at base.
func (g Group) Admit(b record.Batch, base record.Offset) {
	if g.state != nil {
		g.state.admit(b, base)
	}
}
