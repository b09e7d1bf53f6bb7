package combined

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/test/combined/model"
)

// group is the group that commits offsets, in the text protocol and in Kafka's.
func (t *topic) group() string { return "readers-" + t.firstName }

const ackWait = 2 * time.Second // the time for which a worker holds a job

// workers is the group that acknowledges single records.
func (t *topic) workers() string { return t.name + ":workers" }

func (t *topic) deadLetters() string { return t.name + "_failed" }

// advance checks the position of the group, and commits a later one.
func (c *call) advance(position int64, commit func(next int64) (model.Outcome, error)) error {
	if err := c.refreshModel(); err != nil {
		return err
	}
	c.topic.ReadPosition(position)
	next := min(position+1+int64(c.number%3), c.topic.End())
	if next <= position {
		return errNothingToDo
	}
	c.notef("from %d to %d", position, next)
	outcome, err := commit(next)
	c.topic.Position.Set(next, outcome)
	return err
}

func commitText(c *call) error {
	return c.advanceAsMember(c.commitCommand)
}

func (c *call) commitCommand(request string) (model.Outcome, error) {
	err := c.command("%s", request)
	return c.outcome(err), err
}

func (c *call) advanceAsMember(commit func(request string) (model.Outcome, error)) error {
	t := c.topic
	if err := c.command("JOIN %s %s", t.group(), t.name); err != nil {
		return err
	}
	return c.advanceWhenAssigned(commit)
}

func (c *call) advanceWhenAssigned(commit func(request string) (model.Outcome, error)) error {
	t := c.topic
	assignment, err := c.text().await("ASSIGN")
	for err == nil && assignment.word(3) == "" { // the position is pending
		assignment, err = c.text().await("ASSIGN")
	}
	if err != nil {
		return err
	}
	return c.advance(offsetIn(assignment.line), func(next int64) (model.Outcome, error) {
		return commit(fmt.Sprintf("COMMIT %s %s %s/0@%d", t.group(), assignment.word(2), t.name, next))
	})
}

func commitKafka(c *call) error {
	return c.advanceInKafka(func(conn *kafkaConn, next int64) (model.Outcome, error) {
		err := conn.commit(c.topic, next)
		return c.outcome(err), err
	})
}

func (c *call) advanceInKafka(commit func(conn *kafkaConn, next int64) (model.Outcome, error)) error {
	conn, err := c.findCoordinator(c.topic.group(), 0)
	if err != nil {
		return err
	}
	position, err := conn.fetchPosition(c.topic)
	if err != nil {
		return err
	}
	return c.advance(position, func(next int64) (model.Outcome, error) { return commit(conn, next) })
}

// position returns the group's offset in the step's partition, or 0 if it has none.
func (c *call) position() (int64, error) {
	var committed struct{ Partitions []answer.PartitionLag }
	err := ignore(c.query("COMMITTED "+c.topic.group(), &committed), "UNKNOWN_GROUP")
	for _, p := range committed.Partitions {
		if p.Topic == c.topic.name && int32(p.Partition) == c.topic.id {
			return int64(p.Offset), err
		}
	}
	return 0, err
}

func readPosition(c *call) error {
	position, err := c.position()
	if err == nil {
		err = c.refreshModel()
	}
	if err == nil {
		c.topic.ReadPosition(position)
	}
	return err
}

// createWorkers gives a stream a consumer, and another topic a group. It may be repeated.
func createWorkers(c *call) error {
	t := c.topic
	if isStream(t.kind) {
		config := object{"durable_name": "workers", "ack_policy": "explicit", "ack_wait": ackWait, "max_deliver": 1000}
		err := c.api("CONSUMER.CREATE."+t.name+".workers", object{"stream_name": t.name, "config": config}, nil)
		return cmp.Or(err, c.command("GROUP ALTER %s dead_letter=%s", t.workers(), t.deadLetters()))
	}
	settings := fmt.Sprintf("share=records ack=explicit ack_wait=%s max_deliver=1000 dead_letter=%s", ackWait, t.deadLetters())
	if !t.kind.subjects {
		settings += " filter=" + t.name // NATS libraries filter by the subject to which they subscribe
	}
	return ignore(c.command("GROUP CREATE %s %s", t.workers(), settings), "GROUP_EXISTS")
}

func work(c *call) error   { return c.answerJobs(1+c.number%4, "+ACK", (*model.Topic).Acknowledge) }
func giveUp(c *call) error { return c.answerJobs(1, "+TERM", (*model.Topic).GiveUp) }

func (c *call) pullJobs(count int) ([]delivery, error) {
	jobs, err := c.library().pull(c.topic.name, "workers", count)
	for _, job := range jobs {
		c.notef("record %d", job.ID)
		c.topic.holderOf(job.ID).Deliver(job.Record)
	}
	if err != nil || len(jobs) == 0 {
		return nil, cmp.Or(err, errNothingToDo)
	}
	return jobs, nil
}

// answerJobs pulls some records, sends the same answer for each, and passes its outcome to the model.
func (c *call) answerJobs(count int, reply string, record func(*model.Topic, int, model.Outcome)) error {
	jobs, err := c.pullJobs(count)
	if err != nil {
		return err
	}
	for _, job := range jobs {
		_, err := c.library().request(job.reply, nil, []byte(reply))
		record(c.topic.holderOf(job.ID), job.ID, c.outcome(err))
		if err != nil {
			return err
		}
	}
	return nil
}

func finishWork(c *call) (missing []int, _ error) {
	err := c.answerJobs(1000, "+ACK", (*model.Topic).Acknowledge)
	if err != nil && !errors.Is(err, errNothingToDo) {
		return nil, err
	}
	letters, err := c.get(c.topic.deadLetters())
	for _, log := range c.topic.logs {
		missing = slices.Concat(missing, log.Due(), log.MissingLetters(model.IDs(letters)))
	}
	return missing, ignore(err, "UNKNOWN_TOPIC")
}

func redrive(c *call) error {
	t := c.topic
	letters, err := c.get(t.deadLetters())
	if err != nil && !hasCode(err, "UNKNOWN_TOPIC") {
		return err
	}
	if len(letters) == 0 {
		return errNothingToDo
	}
	c.notef("letters %v", model.IDs(letters))
	err = c.command("GROUP REDRIVE %s", t.workers())
	for _, log := range t.logs {
		log.Redrive(model.IDs(letters), c.outcome(err), c.action.name)
	}
	if c.outcome(err) == model.Unknown {
		c.settle() // a late redrive would also take later letters
	}
	return err
}

// nameForDeadLetters makes the topic the place for the dead letters of another topic's group, which gives nothing up.
func nameForDeadLetters(c *call) error {
	if c.other == c.topic || !allowsGroups(c.other.kind) {
		return errNothingToDo
	}
	const settings = "share=records ack=explicit max_deliver=1000"
	err := c.command("GROUP CREATE %s:guests %s dead_letter=%s", c.other.name, settings, c.topic.name)
	if hasCode(err, "GROUP_EXISTS") {
		return errNothingToDo
	}
	if hasCode(err, "NOT_ALLOWED") && !c.may(mayAlter) && strings.Contains(err.Error(), "retention.time is too short") {
		return errNothingToDo
	}
	c.topic.logs[0].ExposeRetention(c.may(mayAlter))
	if err == nil {
		_, err = c.library().pull(c.other.name, "guests", 1)
	}
	return err
}
