package combined

import (
	"cmp"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/test/combined/model"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
)

// kafkaProducer is the holder of a transactional id. Every second one has the second part of KIP-890.
type kafkaProducer struct {
	*call
	requests    kafkaconn.Transaction
	coordinator *kafkaConn
	lastBatch   *kmsg.ProduceRequest
	lastLeader  *kafkaConn
}

// inKafka returns a step that opens a transaction, writes records, and continues with finish.
func inKafka(finish func(*kafkaProducer, *transaction) error) func(*call) error {
	return func(c *call) error {
		p := &kafkaProducer{call: c, requests: kafkaconn.Transaction{ID: c.transactionID(), NewEpochs: c.number%2 == 0}}
		c.notef("new epochs %t", p.requests.NewEpochs)
		if err := p.connectCoordinator(); err != nil {
			return err
		}
		if err := p.ask(p.requests.Init(transactionTimeout)); err != nil {
			return err
		}
		x, err := p.open()
		if err != nil {
			return err
		}
		return finish(p, x)
	}
}

func (p *kafkaProducer) connectCoordinator() (err error) {
	p.coordinator, err = p.findCoordinator(p.requests.ID, 1)
	return err
}

func (p *kafkaProducer) ask(request kmsg.Request) error {
	response, err := p.coordinator.ask(request)
	if err == nil {
		p.requests.Follow(response)
	}
	return err
}

func (p *kafkaProducer) open() (*transaction, error) {
	x := p.newTransaction(p.requests.ID)
	if err := p.writeAll(x, p.produce); err != nil {
		return nil, err
	}
	var info answer.Transaction
	err := p.query("TXN INFO "+x.id, &info)
	x.serial = info.Serial
	p.notef("%s %d", x.id, x.serial)
	return x, err
}

func (p *kafkaProducer) produce(drafts []*draft) (_ int64, err error) {
	if !p.requests.NewEpochs {
		if err := p.ask(p.requests.AddPartition(p.topic.name, p.topic.id)); err != nil {
			return 0, err
		}
	}
	p.lastLeader, err = p.kafkaLeader()
	if err != nil {
		return 0, err
	}
	p.lastBatch = p.requests.ProduceBatch(p.topic.name, p.topic.id, encodeBatch(drafts))
	return p.sendBatch(p.lastLeader, p.lastBatch)
}

func (p *kafkaProducer) commit(x *transaction) error {
	err := p.ask(p.requests.End(true))
	switch {
	case err == nil:
		p.conclude(x, model.Acked)
	case isFenced(err):
		p.decide(x, model.Refused)
	default:
		p.decide(x, model.Unknown)
	}
	return err
}

// isFenced is also true if another user has taken the id.
func isFenced(err error) bool {
	return hasCode(err, "PRODUCER_FENCED") || hasCode(err, "INVALID_PRODUCER_ID_MAPPING")
}

// commitUnlessFenced is commit for a transaction that may be aborted.
func (p *kafkaProducer) commitUnlessFenced(x *transaction) error {
	if err := p.commit(x); !isFenced(err) {
		return err
	}
	return nil
}

func (p *kafkaProducer) abort(x *transaction) error {
	err := p.ask(p.requests.End(false))
	if err == nil {
		p.conclude(x, model.Refused)
	}
	return err
}

// leave keeps the transaction open for resumeInKafka, its timeout or a successor.
func (p *kafkaProducer) leave(x *transaction) error {
	x.left = p
	return nil
}

// resumeInKafka commits from a new process, as Flink does.
func resumeInKafka(c *call) error {
	for _, x := range slices.Backward(c.transactions) {
		if x.left == nil {
			continue
		}
		p := &kafkaProducer{call: &call{world: c.world, step: c.step}, requests: x.left.requests}
		defer p.close()
		p.user = x.left.user
		if err := p.connectCoordinator(); err != nil {
			return err
		}
		x.left = nil
		err := p.commitUnlessFenced(x)
		c.notef("%s %d, committed %t", x.id, x.serial, x.Outcome() == model.Acked)
		return err
	}
	return errNothingToDo
}

// outlive writes and commits after a successor, an operator or the timeout has aborted the transaction.
func (p *kafkaProducer) outlive(x *transaction) (err error) {
	switch p.number / 6 % 3 {
	case 0:
		_, err = p.coordinator.ask(p.requests.Init(transactionTimeout))
	case 1:
		err = p.command("TXN ABORT %s", x.id)
	default:
		pause(transactionTimeout)
	}
	if err != nil {
		return err
	}
	p.decide(x, model.Refused)
	_ = p.writeAll(x, p.produce) // it may precede the marker
	return p.commitUnlessFenced(x)
}

// repeatLate commits, and repeats the last batch. It repeats the commit during the next transaction, and aborts that.
func (p *kafkaProducer) repeatLate(x *transaction) error {
	late := p.requests.End(true)
	older := p.coordinator
	if err := cmp.Or(p.commit(x), p.connectCoordinator()); err != nil {
		return err
	}
	_, _ = p.lastLeader.ask(p.lastBatch) // readers show whether a repetition has an effect
	next, err := p.open()
	if err != nil {
		return err
	}
	if p.requests.NewEpochs || p.isCalm() { // a new coordinator does not know the age of connections
		_, _ = older.ask(late)
	}
	if p.topic.mayBeTiered && !p.isCalm() { // a writer must succeed without the object store, which a reader needs
		return p.abort(next)
	}
	reader := p.asAdmin(p.topic)
	reader.entry = p.entry
	defer reader.close()
	return cmp.Or(p.abort(next), reader.refreshModel())
}

// advanceGroup adds a position. It aborts every third transaction.
func (p *kafkaProducer) advanceGroup(x *transaction) error {
	return p.advanceInKafka(func(conn *kafkaConn, next int64) (_ model.Outcome, err error) {
		if !p.requests.NewEpochs {
			err = p.ask(p.requests.AddGroup(p.topic.group()))
		}
		if err == nil {
			_, err = conn.ask(p.requests.CommitOffset(p.topic.group(), p.topic.name, next))
		}
		switch {
		case err != nil:
		case p.number/6%3 == 0:
			err = p.abort(x)
		default:
			err = p.commit(x)
		}
		return p.groupOutcome(x), err
	})
}
