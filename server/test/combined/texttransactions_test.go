package combined

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/combined/model"
)

// stage begins a transaction in the text protocol, and adds records.
func (c *call) stage() (*transaction, error) {
	x := c.newTransaction(c.transactionID())
	if c.number%2 == 0 || !c.may(mayProduce) {
		x.id = "_TXN." + rand.Text()
	}
	begun, err := c.text().ask(fmt.Sprintf("BEGIN id=%s timeout=%v", x.id, transactionTimeout))
	if err == nil {
		x.serial = number(begun.word(1))
		c.notef("%.12s %d", x.id, x.serial)
		err = c.writeAll(x, func(drafts []*draft) (int64, error) { return publishText(c, drafts) })
	}
	if err != nil {
		x.End() // nothing is written before COMMIT
	}
	return x, err
}

func (c *call) commitStaged(x *transaction) error {
	err := c.command("COMMIT")
	switch _, isAnswer := errors.AsType[*answerError](err); {
	case err == nil:
		c.conclude(x, model.Acked)
	case isAnswer && !hasCode(err, "STORAGE_UNKNOWN"):
		c.decide(x, model.Refused)
	default:
		c.decide(x, model.Unknown)
	}
	return err
}

func commitInText(c *call) error {
	x, err := c.stage()
	if err != nil {
		return err
	}
	return c.commitStaged(x)
}

// abortInText sends ABORT, or a COMMIT after another connection has taken the id.
func abortInText(c *call) error {
	x, err := c.stage()
	if err != nil {
		return err
	}
	c.decide(x, model.Refused)
	x.End()
	if c.number%3 == 0 {
		return c.command("ABORT")
	}
	successor := &call{world: c.world, step: c.step}
	defer successor.close()
	if err := successor.command("BEGIN id=%s", x.id); err != nil {
		return err
	}
	return ignore(c.commitStaged(x), "PRODUCER_FENCED")
}

// disconnectInText does not wait for the answer to COMMIT. Sometimes a lookup races with the commit.
func disconnectInText(c *call) error {
	x, err := c.stage()
	if err != nil {
		return err
	}
	c.text().send("COMMIT")
	c.decide(x, model.Unknown)
	pause(100 * time.Microsecond << (c.number % 7))
	c.close()
	c.doubtful = true
	if c.number%3 == 0 {
		return nil
	}
	return x.lookUp(c)
}

func advanceInText(c *call) error {
	return c.advanceAsMember(func(request string) (model.Outcome, error) {
		x, err := c.stage()
		if err == nil {
			err = c.command("%s", request)
		}
		if err == nil {
			err = c.commitStaged(x)
		}
		return c.groupOutcome(x), err
	})
}

func workInText(c *call) error {
	jobs, err := c.pullJobs(1 + c.number%3)
	if err != nil {
		return err
	}
	x, err := c.stage()
	if err != nil {
		return err
	}
	for _, job := range jobs {
		err = cmp.Or(err, c.command("%s", publication(job.reply, nil, []byte("+ACK"))))
	}
	err = cmp.Or(err, c.commitStaged(x)) // after an error, this must abort
	if outcome := c.groupOutcome(x); outcome != model.Refused {
		for _, job := range jobs {
			c.topic.holderOf(job.ID).Acknowledge(job.ID, outcome)
		}
	}
	return err
}
