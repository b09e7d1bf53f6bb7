package kafkaconn

import "github.com/twmb/franz-go/pkg/kmsg"

// Member builds the requests of a member with the consumer protocol.
type Member struct {
	Group, ID                 string
	Epoch                     int32
	Topics                    []string
	Instance, Regex, Assignor *string
	Owned                     []kmsg.ConsumerGroupHeartbeatRequestTopic
}

// Heartbeat returns a request with all fields.
func (m *Member) Heartbeat() *kmsg.ConsumerGroupHeartbeatRequest {
	return &kmsg.ConsumerGroupHeartbeatRequest{
		Version: 1, Group: m.Group, MemberID: m.ID, MemberEpoch: m.Epoch, InstanceID: m.Instance, RebalanceTimeoutMillis: 300_000,
		SubscribedTopicNames: m.Topics, SubscribedTopicRegex: m.Regex, ServerAssignor: m.Assignor,
		Topics: append([]kmsg.ConsumerGroupHeartbeatRequestTopic{}, m.Owned...),
	}
}

// Leave returns the last request of a client. A static member keeps its partitions.
func (m *Member) Leave() *kmsg.ConsumerGroupHeartbeatRequest {
	r := m.Heartbeat()
	r.MemberEpoch = -1
	if m.Instance != nil {
		r.MemberEpoch = -2
	}
	return r
}

// Follow takes the epoch and the partitions from the answer to a heartbeat, unless that has an error.
func (m *Member) Follow(response kmsg.Response) {
	r := response.(*kmsg.ConsumerGroupHeartbeatResponse)
	if r.ErrorCode != 0 {
		return
	}
	m.Epoch = r.MemberEpoch
	if r.Assignment != nil {
		m.Owned = nil
		for _, t := range r.Assignment.Topics {
			m.Owned = append(m.Owned, kmsg.ConsumerGroupHeartbeatRequestTopic(t))
		}
	}
}

// Partitions returns how many the member owns.
func (m *Member) Partitions() (n int) {
	for _, t := range m.Owned {
		n += len(t.Partitions)
	}
	return n
}

// Commit returns a request for one partition.
func (m *Member) Commit(topic string, partition int32, next int64) *kmsg.OffsetCommitRequest {
	return &kmsg.OffsetCommitRequest{Version: 9, Group: m.Group, MemberID: m.ID, Generation: m.Epoch, Topics: []kmsg.OffsetCommitRequestTopic{
		{Topic: topic, Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Partition: partition, Offset: next, LeaderEpoch: -1}}},
	}}
}

// Position returns a request for the stable position in one partition.
func (m *Member) Position(topic string, partition int32) *kmsg.OffsetFetchRequest {
	return &kmsg.OffsetFetchRequest{Version: 9, RequireStable: true, Groups: []kmsg.OffsetFetchRequestGroup{{
		Group: m.Group, MemberID: new(m.ID), MemberEpoch: m.Epoch,
		Topics: []kmsg.OffsetFetchRequestGroupTopic{{Topic: topic, Partitions: []int32{partition}}},
	}}}
}
