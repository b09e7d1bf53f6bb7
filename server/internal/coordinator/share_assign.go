package coordinator

import (
	"maps"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/share"
)

// An assignment only directs the fetches of a share consumer. As in Kafka, a session may fetch any partition, so a
// partition needs no handover. The members of other protocols get the records of all partitions.

// absentHeartbeats is how many heartbeats a member may miss before other members get its partitions too.
const absentHeartbeats = 3

// subscribeLocked sets the existing topics of a member.
func (m *shareMember) subscribeLocked(topics []group.TopicPartitions, mayConsume func(topic string) bool) {
	readable := make(map[string]int32, len(topics))
	for _, t := range topics {
		if mayConsume(t.Name) {
			readable[t.ID] = int32(len(t.Partitions))
		}
	}
	if !maps.Equal(m.target.Topics, readable) {
		m.sessions.isUnbalanced = true
		m.requestedAt = time.Time{} // it may have had nothing to fetch
	}
	m.target.Topics = readable
	m.topics = topics
}

// isAbsentLocked reports whether a member seems to have crashed, or to hang for longer than its locks last.
func (m *shareMember) isAbsentLocked() bool {
	set := &m.sessions.sender.group.set
	patience := absentHeartbeats * set.Kafka.InEffect().Heartbeat
	at := m.sessions.comparedAt
	hangs := !m.requestedAt.IsZero() && at.Sub(m.requestedAt) > patience+set.Records.AckWait
	return hangs || at.Sub(m.renewed) > patience
}

// balanceLocked divides the partitions among the members that are not absent, if these or their topics have changed. An
// absent member keeps its partitions, so that it can resume.
func (all *shareSessions) balanceLocked() {
	members := all.sender.native.members
	for _, one := range members {
		if m, ok := one.(*shareMember); ok && m.wasAbsent != m.isAbsentLocked() {
			m.wasAbsent = !m.wasAbsent
			all.isUnbalanced = true
		}
	}
	if !all.isUnbalanced {
		return
	}
	all.isUnbalanced = false
	var present []*share.Subscriber
	for _, id := range slices.Sorted(maps.Keys(members)) {
		if m, ok := members[id].(*shareMember); ok && !m.wasAbsent {
			present = append(present, &m.target)
		}
	}
	share.Assign(present)
}

// assignLocked gives the member its target, and a new epoch if that is new. known is the epoch of its heartbeat.
func (m *shareMember) assignLocked(known group.Generation) {
	var next []group.TopicPartitions
	for _, t := range m.topics {
		if m.target.Topics[t.ID] > 0 { // otherwise its fetches report the missing permission
			t.Partitions = m.target.Assigned[t.ID]
		}
		if len(t.Partitions) > 0 {
			next = append(next, t)
		}
	}
	isSame := func(a, b group.TopicPartitions) bool { return a.ID == b.ID && slices.Equal(a.Partitions, b.Partitions) }
	if m.epoch > 0 && slices.EqualFunc(m.assignment, next, isSame) {
		return
	}
	m.sessions.epoch++
	m.assignment = next
	m.previous = known
	m.epoch = m.sessions.epoch
}

// waitLocked returns how long a fetch without records waits. Some clients ask one broker at a time, so the wait is short
// if the member has no records, and another broker leads one of its partitions among unclaimed.
func (f *shareFetch) waitLocked(unclaimed []*sharedPartition) time.Duration {
	s := f.session.consumer.sender
	m, _ := s.native.members[f.session.member].(*shareMember)
	isElsewhere := func(p *sharedPartition) bool {
		if _, isAssigned := slices.BinarySearch(m.target.Assigned[p.topicID], int32(p.name.ID)); !isAssigned {
			return false
		}
		t := s.group.env.topics.lookup(p.name.Topic)
		if !hasPartition(t, p.topicID, p.name.ID) {
			return false
		}
		a, ok := s.group.env.logs.assignment(t, p.name.ID)
		return ok && a.Leader != catalog.NoBroker && a.Leader != f.session.broker
	}
	if m != nil && slices.ContainsFunc(unclaimed, isElsewhere) {
		if inFlight, finishedAt := s.shares.progressOfLocked(f.session.member); inFlight == 0 {
			return min(f.request.Wait, shortWait(f.begun.Sub(finishedAt)))
		}
	}
	return f.request.Wait
}
