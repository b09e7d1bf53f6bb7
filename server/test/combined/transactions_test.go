package combined

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/test/combined/model"
)

const transactionTimeout = 4 * time.Second

// transaction is a transaction of either protocol, until the next world.settle.
type transaction struct {
	model.Transaction
	id           string
	serial       int64 // 0: not known, so no commit is sent
	topic        *topic
	changesGroup bool
	left         *kafkaProducer // has written all records, and left the commit to a later step; may be nil
}

// transacting completes a row whose steps write records in transactions.
func transacting(w writer, a action) *action {
	run := a.run
	a.run = func(c *call) error {
		if c.topic.mayHaveLimits {
			return errNothingToDo
		}
		return run(c)
	}
	a.writer = &w
	a.fits = allowsTransactions
	a.needs |= mayProduce
	a.survives = oneBroker
	return &a
}

// transactionID is one of a few, so that steps fence each other.
func (c *call) transactionID() string { return "id-" + c.key }

func (c *call) newTransaction(id string) *transaction {
	x := &transaction{id: id, topic: c.topic}
	c.transactions = append(c.transactions, x)
	return x
}

// writeAll sends some records to each of the step's topics. send returns their first offset, or model.NoOffset.
func (c *call) writeAll(x *transaction, send func([]*draft) (int64, error)) error {
	err := c.writePart(x, send)
	if err != nil || !allowsTransactions(c.other.kind) || c.other.mayHaveLimits || !c.may(mayProduce) {
		return err
	}
	first := c.step
	defer func() { c.step = first }()
	c.topic = c.other
	c.topic.useKey(c.key)
	c.shape = ordinary
	return c.writePart(x, send)
}

func (c *call) writePart(x *transaction, send func([]*draft) (int64, error)) error {
	c.topic.mayTransact = true
	drafts := c.newDrafts()
	offset, err := send(drafts)
	for i, d := range drafts {
		d.Transaction = &x.Transaction
		d.Offset = model.NoOffset
		if err == nil && offset != model.NoOffset {
			d.Offset = offset + int64(i)
		}
		c.topic.Write(d.Write)
		c.notef("record %d in %s", d.ID, c.topic.name)
		if c.topic != x.topic {
			c.logf(c.topic, c.action.name, "of %s: record %d", x.topic.name, d.ID)
		}
	}
	return drafts[0].excuse(err)
}

func (w *world) decide(x *transaction, outcome model.Outcome) {
	for _, v := range x.Decide(outcome) {
		v.Detail = fmt.Sprintf("transaction %s %d: %s", x.id, x.serial, v.Detail)
		w.report(x.topic, v)
	}
}

// conclude notes a successful commit or abort. In a healthy cluster, its answer follows the markers.
func (c *call) conclude(x *transaction, outcome model.Outcome) {
	c.decide(x, outcome)
	if c.isCalm() {
		x.End()
	}
}

// groupOutcome returns the outcome of the transaction's positions and acknowledgements. It looks an unknown one up.
func (c *call) groupOutcome(x *transaction) model.Outcome {
	x.changesGroup = true
	if x.Outcome() != model.Unknown {
		return x.Outcome()
	}
	mayBeOverridden := c.doubtful // by a request that is still in flight
	c.close()
	c.settle()
	if mayBeOverridden && x.Outcome() == model.Acked {
		return model.Unknown
	}
	return x.Outcome()
}

func (w *world) hasPendingGroup() bool {
	return slices.ContainsFunc(w.transactions, func(x *transaction) bool { return x.changesGroup && x.IsPending() })
}

// endTransactions waits until open transactions have timed out, and compares all outcomes with their lookups.
func (w *world) endTransactions() {
	if len(w.transactions) == 0 {
		return
	}
	w.insist(w.topics[0], "wait for the transactions", checkNoTransaction)
	for _, x := range w.transactions {
		w.decide(x, x.Outcome()) // an open one gets no commit any more
		if x.serial != 0 {
			w.insist(x.topic, "look up a transaction", x.lookUp)
		}
	}
	w.insist(w.topics[0], "wait for the transactions", checkNoTransaction) // a late commit may have begun meanwhile
	for _, x := range w.transactions {
		x.End()
	}
	w.transactions = nil
}

func checkNoTransaction(c *call) error {
	var list answer.Transactions
	err := c.query("TXN LIST", &list)
	ofSteps := filter(list.Transactions, func(x answer.Transaction) bool { return !strings.HasPrefix(x.ID, concurrentIDPrefix) })
	if err != nil || len(ofSteps) == 0 {
		return err
	}
	return fmt.Errorf("the coordinators have %+v", ofSteps)
}

func (x *transaction) lookUp(c *call) error {
	var info answer.Transaction
	if err := c.query(fmt.Sprintf("TXN ABORT %s %d", x.id, x.serial), &info); err != nil {
		return err
	}
	if x.Outcome() == model.Unknown {
		c.logf(nil, "lookup", "of %s %d: %s", x.id, x.serial, info.Outcome)
	}
	switch info.Outcome {
	case answer.OutcomeCommitted:
		c.decide(x, model.Acked)
	case answer.OutcomeAborted:
		c.decide(x, model.Refused)
	default:
		const remembered = 64
		if err := c.query("TXN INFO "+x.id, &info); err != nil || info.Serial < x.serial+remembered/2 {
			return cmp.Or(err, fmt.Errorf("%s has no outcome for the serial %d: %+v", x.id, x.serial, info))
		}
	}
	return nil
}
