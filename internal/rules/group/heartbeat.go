package group

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// The epochs of a Heartbeat that change the membership. The numbers are Kafka's.
const (
	JoinEpoch  Generation = 0
	LeaveEpoch Generation = -1
	AwayEpoch  Generation = -2 // a static member stops, and keeps its partitions for its session
)

// Errors of Heartbeat.
var (
	ErrFencedEpoch    = errors.New("the member's epoch is outdated")
	ErrFencedInstance = errors.New("another member has taken the instance id over")
	ErrInstanceInUse  = errors.New("a running member has the instance id")
	ErrForeignMember  = errors.New("the member belongs to another user or protocol")
)

// PartitionByID is a partition of the topic with an id.
type PartitionByID struct {
	TopicID string
	ID      partition.ID
}

// Heartbeat is the request of a Kafka member. Its answer has the member's epoch and Assignment. The only effect is Save,
// which must be durable before the member gets this or a later answer.
type Heartbeat struct {
	Member  string
	User    string // empty: the server has no users
	Epoch   Generation
	Session time.Duration // 0: KafkaSession
	Profile KafkaProfile
	Topics  []string               // the names that the profile selects, in order
	Owned   map[PartitionByID]bool // what the client reads; nil: not reported
}

func (e Heartbeat) apply(g *Group, now time.Time) error {
	e.Session = cmp.Or(e.Session, KafkaSession)
	if e.Epoch == JoinEpoch {
		return e.join(g, now)
	}
	m, err := g.findKafka(e.Member, e.Profile.Instance)
	switch {
	case err != nil:
		return err
	case m.isForeign(e.User):
		return ErrForeignMember
	case e.Epoch == LeaveEpoch:
		return Leave{m.id}.apply(g, now)
	case e.Epoch == AwayEpoch:
		m.session = e.Session
		g.effects = append(g.effects, Save{Members: true})
		return Disconnect{m.id}.apply(g, now)
	case !m.isReading() || !m.kafka.accepts(e.Epoch):
		return ErrFencedEpoch
	}
	m.expires = now.Add(e.Session)
	if e.Epoch < m.kafka.confirmed { // a later heartbeat has overtaken it
		return nil
	}
	m.kafka.confirmed = e.Epoch
	hasNewTopics := e.noteReport(g, m)
	hasNewProfile := e.subscribe(g, m)
	hasNewAnswer := e.reconcile(g, m)
	m.kafka.answered = g.generation
	hasNewSession := m.session != e.Session
	m.session = e.Session
	if hasNewTopics || hasNewProfile || hasNewAnswer || hasNewSession {
		g.effects = append(g.effects, Save{Members: true})
	}
	return nil
}

// Reselect replaces the topics of a Kafka member between its heartbeats. It has no effects: the member is stored before
// it gets another answer.
type Reselect struct {
	Member string
	Topics []string // as in Heartbeat
}

func (e Reselect) apply(g *Group, _ time.Time) error {
	m, err := g.findKafka(e.Member, "")
	if err == nil {
		m.patterns = e.Topics
		g.stale = true
	}
	return err
}

// IsForeign reports whether a member exists for which a user may not send heartbeats.
func (g *Group) IsForeign(id, user string) bool {
	return g.HasMember(id) && g.members[id].isForeign(user)
}

func (m *member) isForeign(user string) bool {
	return m.kafka == nil || m.user != "" && user != "" && m.user != user
}

func (m *member) isReading() bool { return m.connected && !m.kafka.IsFenced }

func (k *kafkaMember) accepts(epoch Generation) bool { return epoch == k.Epoch || epoch == k.Previous }

// findKafka returns the member that a request names. instance may be empty.
func (g *Group) findKafka(id, instance string) (*member, error) {
	if m := g.kafka[id]; m != nil && (instance == "" || instance == m.kafka.Instance) {
		return m, nil
	}
	if g.MemberOfInstance(instance) != "" {
		return nil, ErrFencedInstance
	}
	return nil, ErrUnknownMember
}

// join adds a member, which inherits the partitions of one with its id or instance id. The client reads nothing now.
func (e Heartbeat) join(g *Group, now time.Time) error {
	old := g.members[e.Member]
	if holder := g.kafka[g.MemberOfInstance(e.Profile.Instance)]; holder != nil && holder != old {
		if holder.connected || old != nil {
			return ErrInstanceInUse
		}
		old = holder
	}
	if old != nil && old.isForeign(e.User) {
		return ErrForeignMember
	}
	g.generation++ // commits of the earlier client are outdated
	m := &member{
		id: e.Member, user: e.User, static: e.Profile.Instance != "", patterns: e.Topics, connected: true,
		session: e.Session, expires: now.Add(e.Session), owned: make(map[Partition]bool),
		kafka: &kafkaMember{KafkaState: KafkaState{KafkaProfile: e.Profile, Epoch: g.generation, Previous: g.generation}},
	}
	if old != nil {
		for p := range old.owned {
			if g.partitions[p].revoked == 0 && !g.isPending(p) && m.reads(p.Topic) {
				g.partitions[p] = &ownership{owner: m.id, since: g.generation, target: m.id}
				delete(old.owned, p)
				m.owned[p] = true
			}
		}
		g.remove(old)
	}
	g.addKafka(m)
	g.stale = true
	g.effects = append(g.effects, Save{Members: true})
	return nil
}

// noteReport records which topics the client reads, and reports whether they have changed.
func (e Heartbeat) noteReport(g *Group, m *member) bool {
	if e.Owned == nil {
		return false
	}
	before := m.kafka.Reported
	names := make(map[string]string)
	maps.Copy(names, before)
	for p := range m.owned {
		names[g.topics[p.Topic].ID] = p.Topic
	}
	m.kafka.Reported = make(map[string]string)
	for p := range e.Owned {
		if name, ok := names[p.TopicID]; ok {
			m.kafka.Reported[p.TopicID] = name
		}
	}
	return !maps.Equal(before, m.kafka.Reported)
}

// readsReplacedTopic reports whether a client reads a topic whose name another one has now. Clients compare their
// assignments by name. If one answer exchanged the two, they would continue in the new topic at their old offsets.
func (g *Group) readsReplacedTopic(m *member) bool {
	for id, name := range m.kafka.Reported {
		if t, ok := g.topics[name]; ok && t.ID != id {
			return true
		}
	}
	return false
}

// ReadsDeletedTopic reports whether a Kafka member still reads an earlier topic with the name of one in its commit.
// A commit has only names, so the offsets would skip the first records of the new topic.
func (g *Group) ReadsDeletedTopic(id string, positions []StoredPosition) bool {
	m := g.kafka[id]
	if m == nil {
		return false
	}
	unread := make(map[string]bool)
	for _, p := range positions {
		if m.kafka.Reported[p.TopicID] == "" {
			unread[p.Topic] = true
		}
	}
	for _, name := range m.kafka.Reported {
		if unread[name] {
			return true
		}
	}
	return false
}

// subscribe takes the member's profile and topics, and reports whether they have changed.
func (e Heartbeat) subscribe(g *Group, m *member) bool {
	hasChanged := !slices.Equal(m.patterns, e.Topics) || !m.kafka.equal(&e.Profile)
	e.Profile.Instance = m.kafka.Instance
	m.kafka.KafkaProfile = e.Profile
	m.patterns = e.Topics
	g.stale = g.stale || hasChanged
	return hasChanged
}

// reconcile frees the revoked partitions when the member has released them all. Only then does it get a new epoch and
// new partitions, as in Kafka. It reports whether the answer differs from the last one.
func (e Heartbeat) reconcile(g *Group, m *member) bool {
	k := m.kafka
	var revoked []Partition
	isReleased := !g.readsReplacedTopic(m)
	hasNews := false
	for p := range m.owned {
		o := g.partitions[p]
		if o.revoked == 0 {
			continue
		}
		revoked = append(revoked, p)
		isNews := o.revoked > k.answered
		hasNews = hasNews || isNews
		mayBegin := isNews && o.since <= e.Epoch // the client has got the partition, and may be about to read it
		if e.Owned == nil || e.Owned[PartitionByID{g.topics[p.Topic].ID, p.ID}] || mayBegin {
			isReleased = false
		}
	}
	if !isReleased || len(revoked) == 0 && !g.hasUnsent(m) {
		return hasNews
	}
	for _, p := range revoked {
		g.free(p)
	}
	k.Previous = e.Epoch
	k.Epoch = g.generation
	return true
}

// CheckKafkaFetch returns an error unless a Kafka member has this epoch, or an answer with the next may be on its way.
func (g *Group) CheckKafkaFetch(id string, epoch Generation) error {
	m, err := g.findKafka(id, "")
	if err == nil && !m.kafka.accepts(epoch) {
		return ErrStale
	}
	return err
}

// CheckKafkaCommit returns an error unless a Kafka member may set positions. An earlier epoch is valid for the partitions
// that it has owned since. With its present epoch, CheckKafkaPositions decides.
func (g *Group) CheckKafkaCommit(id string, epoch Generation, positions []StoredPosition) error {
	m := g.kafka[id]
	switch {
	case m == nil || !m.isReading():
		return ErrUnknownMember
	case epoch == m.kafka.Epoch:
		return g.CheckKafkaPositions(positions)
	}
	for _, p := range positions {
		if !m.owned[p.Partition] || epoch < g.partitions[p.Partition].since || epoch > m.kafka.Epoch {
			return ErrStale
		}
	}
	return nil
}

// CheckKafkaPositions refuses the partitions whose owners are no Kafka members. Kafka's clients may commit for each
// other, but other members rely on being the only ones that move their positions.
func (g *Group) CheckKafkaPositions(positions []StoredPosition) error {
	for _, p := range positions {
		if owner := g.members[g.Owner(p.Partition)]; owner != nil && owner.kafka == nil {
			return ErrStale
		}
	}
	return nil
}
