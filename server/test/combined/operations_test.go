package combined

import (
	"errors"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/combined/model"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
)

var operations = []*action{
	{name: "alter", run: alter, fits: hasAgeLimit, needs: mayAlter | mayDelete},
	{name: "trim", run: removing(trim), needs: mayDelete},
	{name: "Kafka trim", run: removing(trimKafka), fits: hasRetention, needs: mayDelete},
	{name: "purge", run: removing(purge), narrow: true, fits: isStream, needs: mayDelete},
	{name: "purge a subject", run: exactly(purgeSubjectOfAnyStream), fits: canBeExact, needs: mayDelete},
	{name: "delete a message", run: exactly(removing(deleteMessage)), narrow: true, fits: canBeExact, needs: mayDelete},
	{name: "cancel a schedule", run: cancelSchedule, fits: hasSchedules, needs: mayProduce | mayConsume, companion: "schedule"},
	{name: "clean", run: clean, fits: hasCleaner, needs: mayAlter},
	{name: "move", run: move, fits: isReplicated, needs: mayAdminister},
	{name: "move a stream with a source", run: moveCollector, fits: allowsGroups, parts: withSource, needs: mayAdminister},
	{name: "redrive", run: redrive, parts: withWorkers, needs: mayAlter | mayConsume, companion: "failing worker"},
	{name: "name for dead letters", run: nameForDeadLetters, fits: hasRetention, needs: mayProduce | mayConsume},
	{name: "resume a transaction", run: resumeInKafka, fits: allowsTransactions, global: true, companion: "open Kafka transaction"},
	{name: "repeat a write", run: repeatWrite, fits: isReplicated, companion: "Kafka idempotent"},
	stalledReplication,
	measuredReads,
	{name: "clean restart", run: restart, global: true, rare: true},
	{name: "deleted log", narrow: true, run: damaging(deleteLog), fits: isReplicated, brokers: 3, global: true, rare: true},
	{name: "shortened segment", narrow: true, run: damaging(shortenSegment), fits: isReplicated, brokers: 3, global: true, rare: true},
	{name: "corrupt record", narrow: true, run: damaging(corruptRecord), fits: isReplicated, brokers: 3, global: true, rare: true},
	{
		name: "corrupt checkpoints", narrow: true, run: damaging(corruptCheckpoints), fits: isReplicated, brokers: 3, global: true, rare: true,
		companion: "Kafka idempotent",
	},
	{name: "change rules", run: changeRules, global: true},
}

// alter sets a retention of some days, which no record reaches.
func alter(c *call) (err error) {
	t := c.topic
	days := 1 + c.number%9
	if canBeExact(t.kind) && !t.mayBeTiered {
		config := t.streamConfig()
		config["max_age"] = time.Duration(days) * 24 * time.Hour
		t.mayHaveLimits = true
		t.mayBeExact = true
		err = c.api("STREAM.UPDATE."+t.name, config, nil)
	} else {
		err = c.command("TOPIC ALTER %s retention.time=%dd", t.name, days)
	}
	c.notef("%dd", days)
	c.doubtful = c.doubtful || !c.isCalm() // a broker without the metadata store gets the setting later
	t.logs[0].Retention.Set(fmt.Sprint(days, "d"), c.outcome(err))
	return err
}

func (c *call) retention() (string, error) {
	var info struct{ Settings object }
	err := c.query("TOPIC INFO "+c.topic.name, &info)
	return fmt.Sprint(info.Settings["retention.time"]), err
}

func readRetention(c *call) error {
	value, err := c.retention()
	if err == nil {
		c.topic.logs[0].ReadRetention(value)
	}
	return err
}

// removing returns a step that removes the records up to one that exists. request may narrow the removal.
func removing(request func(*call, *model.Removal) error) func(*call) error {
	return func(c *call) error {
		offsets := c.topic.Required()
		if len(offsets) == 0 {
			return errNothingToDo
		}
		r := model.Removal{To: offsets[c.number%len(offsets)] + 1, Cause: c.action.name}
		err := request(c, &r)
		r.Outcome = c.outcome(err)
		c.notef("%s[%d, %d)", r.Subject, r.From, r.To)
		c.topic.Remove(r)
		return err
	}
}

// exactly returns a step that removes single messages, which a tiered stream refuses.
func exactly(remove func(*call) error) func(*call) error {
	return func(c *call) error {
		if c.topic.mayBeTiered {
			return errNothingToDo
		}
		c.topic.mayBeExact = true
		return remove(c)
	}
}

// purgeSubjectOfAnyStream purges without a sequence if the stream has several partitions.
func purgeSubjectOfAnyStream(c *call) error {
	t := c.topic
	if t.count == 1 {
		return removing(purgeSubject)(c)
	}
	c.settle() // no later record may arrive before the purge, and no earlier record after it
	t.eachPartition(func() { c.insist(t, "read the log", (*call).refreshModel) })
	c.strikeAgain()
	subject := t.prefix + c.key
	err := c.api("STREAM.PURGE."+t.name, object{"filter": subject}, nil)
	for _, log := range t.logs {
		log.Remove(model.Removal{To: log.End(), Subject: subject, Outcome: c.outcome(err), Cause: c.action.name})
	}
	if c.outcome(err) == model.Unknown {
		c.doubtful = true
		c.settle()
	}
	return err
}

func trim(c *call, r *model.Removal) error {
	return c.command("TOPIC TRIM %s@%d", c.topic.log(), r.To)
}

func trimKafka(c *call, r *model.Removal) error {
	conn, err := c.kafkaLeader()
	if err != nil {
		return err
	}
	_, err = conn.ask(kafkaconn.DeleteRecords(c.topic.name, c.topic.id, r.To))
	return err
}

func purge(c *call, r *model.Removal) error {
	return c.api("STREAM.PURGE."+c.topic.name, object{"seq": r.To + 1, "filter": r.Subject}, nil)
}

func purgeSubject(c *call, r *model.Removal) error {
	r.Subject = c.topic.prefix + c.key
	return purge(c, r)
}

func deleteMessage(c *call, r *model.Removal) error {
	r.From = r.To - 1
	err := c.api("STREAM.MSG.DELETE."+c.topic.name, object{"seq": r.From + 1}, nil)
	mayBeDeleted := hasCode(err, storeFailed)
	if isRefusal(err) && c.isAllowed() && !mayBeDeleted {
		return errors.Join(err, c.refreshModel()) // the message may be lost
	}
	return err
}

func clean(c *call) error { return c.command("TOPIC COMPACT %s", c.topic.name) }

func move(c *call) error { return c.movePartition(c.topic.log()) }

// movePartition gives a partition another leader. With four brokers, it also replaces a replica.
func (c *call) movePartition(address string) error {
	brokers := len(c.cluster.Brokers)
	if brokers == 1 {
		return errNothingToDo
	}
	target := fmt.Sprintf("%d,%d,%d", 1+c.number%brokers, 1+(c.number+1)%brokers, 1+(c.number+2)%brokers)
	c.notef("to %s", target)
	c.moving = true
	c.upsets++
	return c.command("CLUSTER MOVE %s to=%s", address, target)
}
