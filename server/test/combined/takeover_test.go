package combined

import (
	"cmp"
	"errors"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/combined/model"
)

func release(c *call) error { return c.command("TIER RELEASE %s", c.topic.name) }

// takeOver names the history by its id, because earlier restores have left others with the same name.
func takeOver(c *call) error {
	c.topic.repeatable = nil
	if err := c.command("TIER TAKEOVER %s force=true", c.topic.tierID); err != nil {
		return err
	}
	return c.command("CLUSTER CONFIRM")
}

func findTierID(c *call) error {
	var list struct{ Topics []struct{ ID, Topic string } }
	err := c.query("TIER LIST", &list)
	for _, t := range list.Topics {
		if t.Topic == c.topic.name {
			c.topic.tierID = t.ID
			return nil
		}
	}
	return cmp.Or(err, errors.New("the bucket does not list the topic"))
}

// releaseAndTakeBack may be interrupted by faults and open transactions.
func releaseAndTakeBack(c *call) error {
	if !c.turnTieringOn() {
		return errNothingToDo
	}
	if release(c) != nil {
		c.doubtful = true
		c.settle()
		c.insist(c.topic, "complete the release", release)
		pause(2 * time.Second) // for the first request, which may still run
	}
	c.insist(c.topic, "find the history", findTierID)
	c.insist(c.topic, "take the topic back", takeOver)
	c.settle()
	return nil
}

// takeOverElsewhere replaces the cluster by a new one, from a backup and the bucket. The topics are released or not.
func takeOverElsewhere(c *call) error {
	c.settle()
	if !c.turnTieringOn() {
		return errNothingToDo
	}
	if c.nats != nil {
		c.stopBridges(c.topics...)
	}
	tiered := filter(c.topics, c.isTieredNow)
	forTiered := func(what string, request func(*call) error) {
		for _, t := range tiered {
			c.insist(t, what, request)
		}
	}
	forTiered("find the history", findTierID)
	if c.number%2 == 0 {
		c.notef("released")
		forTiered("release the topic", release)
	}
	c.insist(c.topic, "back up", backUp)
	c.replaceCluster(func() { forTiered("take the topic over", takeOver) })
	return nil
}

// lostValue is the value of the record that reuseOffsets writes.
const lostValue = "lost"

// reuseOffsets lets the group commit a record that lose removes again. It must then return to that record's offset. The
// model never learns of the record, so topics whose limits or bridges would notice it get none.
func (c *call) reuseOffsets(lose func()) {
	t := c.topic
	if t.kind.limits == (model.Limits{}) && !t.has(withBridges) {
		end := c.logEnd(t)
		c.insist(t, "write a record that will be lost", func(c *call) error {
			subject := t.name
			if t.kind.subjects {
				subject = t.prefix + "lost"
			}
			if t.count > 1 {
				subject = t.log()
			}
			return errors.Join(c.command("SEND %s %s", subject, lostValue), ignore(c.command("GROUP CREATE %s", t.group()), "GROUP_EXISTS"),
				c.command("GROUP SEEK %s %s@latest force=true", t.group(), t.log()))
		})
		t.Position.Set(end, model.Acked)
	}
	c.allowStop(t.name)
	lose()
	clear(c.pool)
	c.settle()
}

// takeOverLostLog deletes the log of a single server, when the bucket has all records of the model.
func takeOverLostLog(c *call) error {
	c.settle()
	c.turnTieringOn()
	c.insist(c.topic, "find the history", findTierID)
	c.insist(c.topic, "upload all records", release)
	c.insist(c.topic, "take the topic back", takeOver)
	c.settle()
	c.intercept(refuseObjects)
	c.allowStop(wholeMirror)
	c.reuseOffsets(func() {
		b := c.broker()
		b.Stop()
		c.allowLossOfMemory(&strike{fault: &fault{kills: true}})
		c.repair()
		c.insist(c.topic, "delete the log", func(*call) error { return b.Files().RemoveAll(b.Dir(c.topic.name, 0)) })
		b.Start()
		c.close()
		c.strikeAgain()
		if takeOver(c) == nil && !c.blunders(repeats) {
			return
		}
		c.endFaults()
		c.recent = nil // the cluster cannot settle before the takeover
		c.insist(c.topic, "take the lost log over", takeOver)
	})
	return nil
}
