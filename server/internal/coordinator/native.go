package coordinator

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/classicgroup"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
)

// Member is the client of a membership. Its methods are called with the group locked: they must not block or call the
// coordinator.
type Member interface {
	Assign(name string, generation group.Generation, positions []group.StoredPosition)
	Revoke(name string, generation group.Generation, partitions []group.Partition)
	// Report passes on an error after which the membership continues.
	Report(name string, fault *errcode.Error)
	// Fence reports that the client is no member any more.
	Fence(name, reason string)
	// Moved reports that the coordinator's term has ended. The client has to join at the next coordinator.
	Moved(name string)
	// Idle returns how long the client has sent nothing; 0 if it does not answer PING.
	Idle(now time.Time) time.Duration
	Ping()
}

// nativeMembers is the memberKind whose partitions the server assigns. Clients that have sent JOIN and queue
// subscriptions are each a Member, and so are Kafka's share consumers. With share=partitions they divide the partitions among each other and the members
// with Kafka's consumer protocol. The group's lock guards it.
type nativeMembers struct {
	group    *groupCore
	topics   *topicSet
	members  map[string]Member // those that are connected
	sessions map[string]*session
	kafka    kafkaMembers
}

// session is the connection of a member.
type session struct {
	client            answer.Client
	timeout           time.Duration
	joined, committed time.Time                         // committed is zero before the first commit
	refusal           func(isQueue bool) *errcode.Error // see Joiner; nil for a queue subscription
}

// hasMembersLocked reports whether a member is connected, or uses Kafka's consumer protocol.
func (n *nativeMembers) hasMembersLocked() bool {
	return len(n.members) > 0 || n.group.state.HasKafkaMembers()
}

func (n *nativeMembers) addLocked(id string, m Member, s *session, patterns []string) {
	n.forgetPatternsLocked()
	put(&n.members, id, m)
	put(&n.sessions, id, s)
	put(&n.topics.patterns, id, patterns)
	n.group.effects.markUnindexedLocked()
}

func (n *nativeMembers) removeLocked(id string) {
	delete(n.members, id)
	delete(n.sessions, id)
	if !n.hasMembersLocked() {
		n.group.idleFrom = time.Now() // the patterns stay, see topicsChanged
	} else if !n.group.state.HasMember(id) {
		delete(n.topics.patterns, id)
	}
}

// expelLocked ends a membership, and reports the reason to the client.
func (n *nativeMembers) expelLocked(id string, now time.Time, reason string) {
	n.members[id].Fence(n.group.meta.Name, reason)
	effects, _ := n.group.state.Step(now, group.Leave{Member: id})
	n.removeLocked(id)
	n.group.effects.runLocked(effects)
}

// forgetPatternsLocked forgets the topics of members that have left. They were kept until the next member joins.
func (n *nativeMembers) forgetPatternsLocked() {
	if len(n.members) == 0 {
		maps.DeleteFunc(n.topics.patterns, func(id string, _ []string) bool { return !n.group.state.HasMember(id) })
	}
}

// leavingTime is how long a deletion waits for subscriptions that have ended.
const leavingTime = 500 * time.Millisecond

// awaitLeaving waits a moment while ended subscriptions are still members, because the server does not know yet that
// their last records were sent.
func (n *nativeMembers) awaitLeaving() {
	for late := time.Now().Add(leavingTime); time.Now().Before(late); time.Sleep(time.Millisecond) {
		n.group.mu.Lock()
		leaving := false
		for _, m := range n.members {
			c, ok := m.(*Consumer)
			leaving = leaving || ok && c.left
		}
		n.group.mu.Unlock()
		if !leaving {
			return
		}
	}
}

// ownProtocol is the name that Kafka's tools show for our way to assign partitions.
const ownProtocol = "trunkline"

func (n *nativeMembers) statusLocked() memberStatus {
	active := len(n.members) + n.group.state.ActiveKafkaMembers()
	status := memberStatus{
		protocol:   "the text protocol or " + consumerProtocol,
		active:     active,
		used:       n.kafka.used,
		total:      max(active, n.group.state.Members()),
		generation: int64(n.group.state.Generation()),
	}
	if n.group.state.HasKafkaMembers() {
		status.detached = true
		status.assigned = n.group.state.KafkaPartitions
	}
	return status
}

func (n *nativeMembers) subscribesLocked(topic string) bool {
	return n.statusLocked().total > 0 && n.topics.readsLocked(topic)
}

func (n *nativeMembers) ownerLocked(at group.Partition) string { return n.group.state.Owner(at) }

func (n *nativeMembers) describeLocked(info *answer.GroupInfo) {
	info.Settled = n.group.progress.isAssignedLocked() && !n.topics.hasChangesLocked()
	info.MemberList = n.listLocked()
	if state := n.group.state; state.HasKafkaMembers() {
		info.Kafka = &answer.KafkaInfo{
			State: n.consumerStateLocked(), ProtocolType: classicgroup.Consumer, Protocol: string(state.Assignor()),
			RebalanceSeconds: state.LongestRelease(time.Now()).Round(time.Millisecond).Seconds(),
		}
	}
}

// describeKafkaLocked makes the members look like Kafka's consumers.
func (n *nativeMembers) describeKafkaLocked(d *KafkaGroup, withMembers bool) {
	if n.statusLocked().total == 0 {
		return
	}
	d.State = classicgroup.Stable
	d.Record = classicgroup.Record{Type: classicgroup.Consumer, Protocol: ownProtocol}
	if !withMembers {
		return
	}
	for _, m := range n.listLocked() {
		kafka, _ := n.group.state.Kafka(m.ID)
		d.Members = append(d.Members, classicgroup.Member{
			Identity: classicgroup.Identity{ID: m.ID, Instance: kafka.Instance}, Client: m.ClientName, Address: m.Address,
			Protocols:  []classicgroup.Protocol{{Name: ownProtocol, Metadata: classicgroup.EncodeSubscription(m.Topics)}},
			Assignment: classicgroup.EncodeAssignment(n.group.state.Owned(m.ID)),
		})
	}
}

func (n *nativeMembers) endLocked(e ending) {
	n.kafka.endLocked(e)
	name := n.group.meta.Name
	switch e.cause {
	case groupDeleted:
		for _, m := range n.members {
			m.Fence(name, "the group was deleted")
		}
		clear(n.members)
	case termEnded:
		for _, m := range n.members {
			m.Moved(name)
		}
		clear(n.members)
	case rightsChanged:
		n.expelRefusedLocked(e.isQueue)
	case groupFollows:
		for id := range n.members {
			n.expelLocked(id, time.Now(), "this cluster is a standby now")
		}
	case positionsMoved: // the members get the new positions with an Assign
	}
}

func (n *nativeMembers) expelRefusedLocked(isQueue bool) {
	for id, s := range n.sessions {
		if n.members[id] == nil || s.refusal == nil {
			continue
		}
		if err := s.refusal(isQueue); err != nil {
			n.expelLocked(id, time.Now(), string(err.Code)+": "+err.What)
			n.group.scheduleLocked(0)
		}
	}
}

// snapshotLocked adds the members that may return, and the topics that all members read.
func (n *nativeMembers) snapshotLocked(e *entry.Entry) {
	list := []entry.Member{}
	for _, m := range n.group.state.StoredMembers() {
		one := entry.Member{ID: m.ID, User: m.User, Topics: m.Patterns, SessionMS: m.Session.Milliseconds(), Partitions: []entry.Place{}, Kafka: m.Kafka}
		for _, p := range m.Partitions {
			one.Partitions = append(one.Partitions, entry.Place{Topic: p.Topic, Partition: p.ID})
		}
		list = append(list, one)
	}
	e.Members = &list
	e.IsConsumerType = n.kafka.isConsumerType
	e.Generation = int64(n.group.state.Generation())
	e.Topics = n.topics.patternsLocked()
}

func (n *nativeMembers) listLocked() []answer.MemberInfo {
	all := group.DescribeMembers(n.group.state, n.members, n.topics.patterns)
	for i := range all {
		one := &all[i]
		id := all[i].ID
		if m, ok := n.members[id].(*Consumer); ok {
			one.InFlight = m.sender.members.InFlight(m.id)
			one.LastCommit = m.sender.members.FinishedAt(m.id)
		}
		if m, ok := n.members[id].(*shareMember); ok {
			one.InFlight, one.LastCommit = m.sessions.progressOfLocked(id)
		}
		if s := n.kafka.sessions[id]; s != nil {
			one.LastCommit = s.committed.UTC().Truncate(time.Millisecond)
			if since := cmp.Or(s.committed, s.joined); !since.IsZero() {
				one.IdleSeconds = idleSeconds(time.Since(since))
			}
		}
		if s := n.sessions[id]; s != nil {
			one.Address = s.client.Address
			one.ClientName = s.client.Name
			one.LastCommit = cmp.Or(one.LastCommit, s.committed)
			one.IdleSeconds = idleSeconds(time.Since(cmp.Or(one.LastCommit, s.joined)))
			one.LastCommit = one.LastCommit.UTC().Truncate(time.Millisecond)
		}
	}
	return all
}

// tickLocked ends the membership of clients that are silent for longer than their session.
func (n *nativeMembers) tickLocked(now time.Time) {
	for _, id := range slices.Sorted(maps.Keys(n.members)) {
		m := n.members[id]
		session := n.sessions[id].timeout
		switch idle := m.Idle(now); {
		case idle >= session:
			n.expelLocked(id, now, "the client was silent for longer than its session of "+address.FormatDuration(session))
		case idle >= session/checksPerSession:
			m.Ping()
		}
	}
}

// idleSeconds rounds the idle time of a member. The result is never 0, which stands for an unknown time.
func idleSeconds(d time.Duration) float64 {
	return max(d.Round(time.Millisecond), time.Millisecond).Seconds()
}
