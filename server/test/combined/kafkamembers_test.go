package combined

import (
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/combined/model"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
)

// kafkaMember has what both Kafka group protocols share. Its membership outlasts its connections.
type kafkaMember struct{ *member }

func (m kafkaMember) ask(request kmsg.Request) (kmsg.Response, error) {
	return m.atCoordinator(m.group, 0, request)
}

func (m kafkaMember) commit(c *claim, _ []model.Record, next int64) error {
	holder := kafkaconn.Member{Group: m.group, ID: c.Member, Epoch: c.generation}
	_, err := m.ask(holder.Commit(sharedTopic, int32(c.Partition), next))
	return err
}

func (m kafkaMember) revokeExcept(kept ...int32) {
	for partition := range sharedPartitions {
		if !slices.Contains(kept, int32(partition)) {
			m.revoke(partition)
		}
	}
}

// follow makes partitions the member's assignment, and fetches the committed offsets of the new ones.
func (m kafkaMember) follow(id string, generation int32, partitions []int32) error {
	m.revokeExcept(partitions...)
	defer m.enterGeneration(generation)
	added := filter(partitions, func(partition int32) bool { return !m.owns(int(partition)) })
	if len(added) == 0 {
		return nil
	}
	topics := []kmsg.OffsetFetchRequestTopic{{Topic: sharedTopic, Partitions: added}}
	response, err := m.ask(&kmsg.OffsetFetchRequest{Version: 7, Group: m.group, Topics: topics, RequireStable: true})
	if err != nil {
		return err
	}
	for _, p := range response.(*kmsg.OffsetFetchResponse).Topics[0].Partitions {
		m.assign(id, int(p.Partition), max(p.Offset, 0))
	}
	return nil
}

// consumerMember uses the consumer protocol of KIP-848.
type consumerMember struct {
	kafkaMember
	state *kafkaconn.Member // nil: it must join
}

func joinAsConsumer(m *member) groupProtocol { return &consumerMember{kafkaMember: kafkaMember{m}} }

func (m *consumerMember) poll() error {
	if m.state == nil {
		m.state = &kafkaconn.Member{Group: m.group, ID: fmt.Sprint("consumer", m.load.lastID.Add(1)), Topics: []string{sharedTopic}}
	}
	response, err := m.ask(m.state.Heartbeat())
	if isStale(err) {
		m.state = nil
		m.revokeExcept()
	}
	if err != nil {
		return err
	}
	m.state.Follow(response)
	var partitions []int32
	for _, owned := range m.state.Owned {
		partitions = owned.Partitions
	}
	return m.follow(m.state.ID, m.state.Epoch, partitions)
}

// classicMember uses the classic protocol, with eager rebalances.
type classicMember struct {
	kafkaMember
	id         string
	generation int32
	isStable   bool // it has the assignment of its generation
}

func joinClassic(m *member) groupProtocol { return &classicMember{kafkaMember: kafkaMember{m}} }

func (m *classicMember) poll() (err error) {
	if m.isStable {
		_, err = m.ask(&kmsg.HeartbeatRequest{Version: 3, Group: m.group, MemberID: m.id, Generation: m.generation})
		m.isStable = !isStale(err) && !hasCode(err, "REBALANCE_IN_PROGRESS")
	}
	if !m.isStable {
		err = m.rejoin()
		m.isStable = err == nil
	}
	if hasCode(err, "UNKNOWN_MEMBER_ID") {
		m.id = ""
	}
	return err
}

func (m *classicMember) rejoin() error {
	m.revokeExcept()
	subscription := kmsg.ConsumerMemberMetadata{Topics: []string{sharedTopic}}
	timeout := int32(sessionTimeout.Milliseconds())
	response, err := m.ask(&kmsg.JoinGroupRequest{
		Version: 3, Group: m.group, MemberID: m.id, SessionTimeoutMillis: timeout, RebalanceTimeoutMillis: timeout,
		ProtocolType: "consumer", Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "rotating", Metadata: subscription.AppendTo(nil)}},
	})
	if err != nil {
		return err
	}
	joined := response.(*kmsg.JoinGroupResponse)
	m.id = joined.MemberID
	m.generation = joined.Generation
	response, err = m.ask(&kmsg.SyncGroupRequest{Version: 3, Group: m.group, MemberID: m.id, Generation: m.generation, GroupAssignment: rotate(joined)})
	if err != nil {
		return err
	}
	var assignment kmsg.ConsumerMemberAssignment
	if err := assignment.ReadFrom(response.(*kmsg.SyncGroupResponse).MemberAssignment); err != nil {
		return fmt.Errorf("%w: the assignment: %w", errMalformed, err)
	}
	return m.follow(m.id, m.generation, assignment.Topics[0].Partitions)
}

// rotate gives the partitions to other members in each generation. Only the group's leader gets the list of members.
func rotate(joined *kmsg.JoinGroupResponse) (all []kmsg.SyncGroupRequestGroupAssignment) {
	for i, m := range joined.Members {
		share := kmsg.ConsumerMemberAssignmentTopic{Topic: sharedTopic}
		for partition := range int32(sharedPartitions) {
			if int(partition+joined.Generation)%len(joined.Members) == i {
				share.Partitions = append(share.Partitions, partition)
			}
		}
		assignment := kmsg.ConsumerMemberAssignment{Topics: []kmsg.ConsumerMemberAssignmentTopic{share}}
		all = append(all, kmsg.SyncGroupRequestGroupAssignment{MemberID: m.MemberID, MemberAssignment: assignment.AppendTo(nil)})
	}
	return all
}
