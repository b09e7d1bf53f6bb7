package combined

import (
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/combined/model"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
)

// shareGroup has no colon in its name, so it has only Kafka's share consumers, and serves all topics of a scenario.
const shareGroup = "sharers"

func createShareGroup(c *call) error {
	err := c.command("GROUP CREATE %s share=records ack=explicit ack_wait=%s max_deliver=1000 start=earliest", shareGroup, ackWait)
	return ignore(err, "GROUP_EXISTS")
}

// acceptSome accepts records in reverse order, and leaves the oldest ones unfinished.
func acceptSome(c *call) error { return c.acceptShared(2+c.number%4, c.number/4%3) }

// acceptShared fetches up to count records of the partition in use, and accepts all but the first skipped ones.
func (c *call) acceptShared(count, skipped int) error {
	t := c.topic
	session, err := c.openShareSession(shareGroup)
	if err != nil {
		return err
	}
	defer session.conn.Close()
	response, err := session.ask(session.Fetch(int32(count), takeTime))
	if err != nil {
		return err
	}
	fetched, err := recordsByPartition(response)
	if err != nil {
		return err
	}
	records := fetched[t.id]
	c.notef("records %v, skips %d", model.IDs(records), skipped)
	for _, r := range records {
		t.DeliverShared(r)
	}
	if len(records) <= skipped {
		return errNothingToDo
	}
	for i := len(records) - 1; i >= skipped; i-- {
		_, err := session.ask(session.Acknowledge(kafkaconn.Accept(records[i].Offset)))
		t.AcceptShared(records[i].ID, c.outcome(err))
		if errors.Is(err, kerr.InvalidRecordState) && !c.isCalm() {
			return errNothingToDo
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func finishShareGroup(c *call) (missing []int, err error) {
	c.topic.eachPartition(func() {
		err = errors.Join(err, ignoreIdle(c.acceptShared(1000, 0)))
		missing = append(missing, c.topic.DueShared()...)
	})
	return missing, err
}

// openShareSession joins a group, and connects to the leader of the partition in use.
func (c *call) openShareSession(group string) (*shareSession, error) {
	member, err := c.joinShareGroup(group)
	if err != nil {
		return nil, err
	}
	if member.TopicID == [16]byte{} {
		return nil, errors.New("the share consumer has no assignment")
	}
	leader, err := c.findLeader(int(c.topic.id))
	if err != nil {
		return nil, err
	}
	conn, err := c.connectKafka(leader, 2)
	if err != nil {
		return nil, err
	}
	member.Partition = c.topic.id
	return &shareSession{Worker: *member, conn: conn, leader: leader}, nil
}

// joinShareGroup uses one member id for each user and topic, because an id belongs to its user.
func (c *call) joinShareGroup(group string) (*kafkaconn.Worker, error) {
	member := &kafkaconn.Worker{Group: group, ID: c.user.name + "-" + c.topic.name, Topics: []string{c.topic.name}}
	coordinator, err := c.findCoordinator(group, 0)
	if err != nil {
		return nil, err
	}
	response, err := coordinator.ask(member.Heartbeat())
	if err != nil {
		return nil, err
	}
	member.Follow(response)
	return member, nil
}

// recordsByPartition decodes the response to a ShareFetch of one topic. It leaves out the partitions without records.
func recordsByPartition(response kmsg.Response) (map[int32][]model.Record, error) {
	records := map[int32][]model.Record{}
	for _, fetched := range response.(*kmsg.ShareFetchResponse).Topics {
		for _, p := range fetched.Partitions {
			if len(p.Records) == 0 {
				continue
			}
			var log batchReader
			if err := log.add(p.Records); err != nil {
				return nil, err
			}
			records[p.Partition] = log.records
		}
	}
	return records, nil
}
