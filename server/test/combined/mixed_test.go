package combined

import (
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/combined/model"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
)

// commitMixed lets a member with Kafka's consumer protocol commit beside one with the text protocol, which then takes the
// partition over.
func commitMixed(c *call) error {
	t := c.topic
	conn, err := c.findCoordinator(t.group(), 0)
	if err != nil {
		return err
	}
	member := &kafkaconn.Member{Group: t.group(), ID: "kafka", Topics: []string{t.name}}
	err = c.commitAndLeave(conn, member)
	if err != nil {
		if c.isAllowed() {
			c.removeMember(member)
		}
		return err
	}
	return c.advanceWhenAssigned(c.commitCommand)
}

func (c *call) commitAndLeave(conn *kafkaConn, member *kafkaconn.Member) error {
	t := c.topic
	for end := time.Now().Add(requestTimeout); member.Partitions() == 0; pause(200 * time.Millisecond) {
		answer, err := conn.ask(member.Heartbeat())
		if err != nil {
			return err
		}
		if time.Now().After(end) {
			return fmt.Errorf("no partition is assigned after %v", requestTimeout)
		}
		member.Follow(answer)
	}
	if err := c.command("JOIN %s %s", t.group(), t.name); err != nil {
		return err
	}
	position, err := conn.fetchPosition(t)
	if err != nil {
		return err
	}
	err = c.advance(position, func(next int64) (model.Outcome, error) {
		_, err := conn.ask(member.Commit(t.name, 0, next))
		return c.outcome(err), err
	})
	if err == nil || errors.Is(err, errNothingToDo) {
		_, err = conn.ask(member.Leave())
	}
	return err
}

// removeMember ends the faults and a membership, whose session would outlast the patience of later steps.
func (c *call) removeMember(member *kafkaconn.Member) {
	c.doubtful = true
	c.settle()
	c.insist(c.topic, "remove the member", func(c *call) error {
		conn, err := c.findCoordinator(member.Group, 0)
		if err == nil {
			_, err = conn.ask(&kmsg.LeaveGroupRequest{Group: member.Group, MemberID: member.ID})
		}
		return ignore(err, "UNKNOWN_MEMBER_ID")
	})
}
