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
	{name: "purge", run: removing(purge), fits: isStream, needs: mayDelete},
	{name: "purge a subject", run: removing(purgeSubject), fits: canBeExact, needs: mayDelete},
	{name: "delete a message", run: removing(deleteMessage), fits: canBeExact, needs: mayDelete},
	{name: "cancel a schedule", run: cancelSchedule, fits: hasSchedules, needs: mayProduce | mayConsume, companion: "schedule"},
	{name: "clean", run: clean, fits: hasCleaner, needs: mayAlter},
	{name: "move", run: move, fits: isReplicated, needs: mayAdminister},
	{name: "move a stream with a source", run: moveCollector, fits: allowsGroups, parts: withSource, needs: mayAdminister},
	{name: "redrive", run: redrive, parts: withWorkers, needs: mayAlter | mayConsume, companion: "failing worker"},
	{name: "name for dead letters", run: nameForDeadLetters, fits: hasRetention, needs: mayProduce | mayConsume},
	{name: "back up", run: backUp, global: true, needs: mayAdminister, companion: "restore"},
	{name: "restore", run: restore, companion: "back up"},
	{name: "restore elsewhere", run: restoreElsewhere, global: true, rare: true, companion: "back up"},
	{name: "release and take back", run: releaseAndTakeBack, fits: isTiered},
	{name: "takeover elsewhere", run: takeOverElsewhere, fits: isTiered, global: true, rare: true},
	{name: "takeover of a lost log", run: takeOverLostLog, fits: isTiered, brokers: 1, global: true},
	{name: "unclean election", run: electUnclean, fits: isReplicated, brokers: 3, global: true, rare: true},
	{name: "delete and create", run: recreating(deleteTopic), needs: mayDelete},
	{name: "delete and create a stream", run: recreating(deleteStream), fits: isStream, needs: mayDelete},
	{name: "resume a transaction", run: resumeInKafka, fits: allowsTransactions, global: true, companion: "open Kafka transaction"},
	{name: "repeat a write", run: repeatWrite, fits: isReplicated, companion: "Kafka idempotent"},
	stalledReplication,
	measuredReads,
	{name: "clean restart", run: restart, global: true, rare: true},
	{name: "deleted log", run: damaging(deleteLog), fits: isReplicated, brokers: 3, global: true, rare: true},
	{name: "shortened segment", run: damaging(shortenSegment), fits: isReplicated, brokers: 3, global: true, rare: true},
	{name: "corrupt record", run: damaging(corruptRecord), fits: isReplicated, brokers: 3, global: true, rare: true},
	{name: "corrupt checkpoints", run: damaging(corruptCheckpoints), fits: isReplicated, brokers: 3, global: true, rare: true, companion: "Kafka idempotent"},
	{name: "change rules", run: changeRules, global: true},
}

// alter sets a retention of some days, which no record reaches.
func alter(c *call) (err error) {
	t := c.topic
	days := 1 + c.number%9
	if canBeExact(t.kind) {
		config := t.streamConfig()
		config["max_age"] = time.Duration(days) * 24 * time.Hour
		t.mayHaveLimits = true
		err = c.api("STREAM.UPDATE."+t.name, config, nil)
	} else {
		err = c.command("TOPIC ALTER %s retention.time=%dd", t.name, days)
	}
	c.notef("%dd", days)
	t.Retention.Set(fmt.Sprint(days, "d"), c.outcome(err))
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
		c.topic.ReadRetention(value)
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

func trim(c *call, r *model.Removal) error {
	return c.command("TOPIC TRIM %s/0@%d", c.topic.name, r.To)
}

func trimKafka(c *call, r *model.Removal) error {
	conn, err := c.kafkaLeader()
	if err != nil {
		return err
	}
	_, err = conn.ask(kafkaconn.DeleteRecords(c.topic.name, 0, r.To))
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

func move(c *call) error { return c.movePartition(c.topic.name) }

// movePartition gives a topic's partition another leader. With four brokers, it also replaces a replica.
func (c *call) movePartition(topic string) error {
	brokers := len(c.cluster.Brokers)
	if brokers == 1 {
		return errNothingToDo
	}
	target := fmt.Sprintf("%d,%d,%d", 1+c.number%brokers, 1+(c.number+1)%brokers, 1+(c.number+2)%brokers)
	c.notef("to %s", target)
	c.moving = true
	return c.command("CLUSTER MOVE %s/0 to=%s", topic, target)
}

func deleteTopic(c *call) error {
	return ignore(c.command("TOPIC DELETE %s", c.topic.name), "UNKNOWN_TOPIC")
}

func deleteStream(c *call) error {
	return ignore(c.api("STREAM.DELETE."+c.topic.name, nil, nil), streamNotFound)
}

func recreating(remove func(*call) error) func(*call) error {
	return func(c *call) error {
		if !c.isAllowed() {
			return remove(c)
		}
		c.replaceTopic(remove, func() {
			c.insist(c.topic, "create the topic", createTopic)
			c.settle()
			c.insist(c.topic, "create the topic", createTopic) // a broker without the metadata store may have found the deleted one
		})
		return nil
	}
}

// replaceTopic deletes the topic, and calls create. Faults last until one of the requests fails. They end afterwards in
// any case, because a broker that is cut off does not see changes of topics.
func (c *call) replaceTopic(remove func(*call) error, create func()) {
	t := c.topic
	if c.doubtful || t.has(withBridges) {
		c.settle() // a request in flight could reach the new topic
	}
	if t.has(withBridges) {
		c.stopBridges(t) // an import would create the topic
	}
	if err := remove(c); err != nil {
		c.doubtful = true
		c.settle()
		c.insist(t, "delete the topic", remove)
	}
	t.repeatable = nil
	t.Delete(c.action.name)
	t.DeleteWorkers(isStream(t.kind))
	if isStream(t.kind) && t.has(withWorkers) {
		c.insist(t, "look for consumers", checkNoConsumer)
	}
	create()
	if t.has(withBridges) {
		c.endFaults()
		c.startBridges()
	}
	c.settle()
	c.equip(t)
}

// checkNoConsumer checks that the deletion of a stream has included its consumer.
func checkNoConsumer(c *call) error {
	err := c.command("GROUP DELETE %s force=true", c.topic.workers())
	if err == nil {
		c.report(c.topic, model.Violation{Symptom: model.Returned, Detail: "the consumer of the stream exists"})
	}
	return ignore(err, "UNKNOWN_GROUP")
}
