package group

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// A Kafka member uses Kafka's consumer protocol (KIP-848). It owns partitions like any other member, but differs in
// three ways:
//
//   - It has no connection that could get Assign and Revoke. It polls with Heartbeat.
//   - It continues to read while the coordinator changes, so it is stored with all its partitions.
//   - It chooses its own start, so it also gets partitions without a position.

// KafkaProfile is what the client of a Kafka member chooses. Do not modify its slice: copies share it.
type KafkaProfile struct {
	Instance  string   `json:"instance,omitempty"` // of a static member
	Client    string   `json:"client"`             // Kafka's client id
	Address   string   `json:"address"`
	Rack      string   `json:"rack,omitempty"`
	Names     []string `json:"names,omitempty"`    // of the subscribed topics, in order
	Regex     string   `json:"regex,omitempty"`    // selects more topics
	Assignor  Assignor `json:"assignor,omitempty"` // empty: any
	ReleaseMS int32    `json:"release_ms"`         // time for the release of a revoked partition
}

// equal ignores the client id and the address, which are only shown.
func (p *KafkaProfile) equal(other *KafkaProfile) bool {
	return slices.Equal(p.Names, other.Names) && p.Regex == other.Regex && p.Assignor == other.Assignor &&
		p.ReleaseMS == other.ReleaseMS && p.Rack == other.Rack
}

// KafkaState is the stored state of a Kafka member, without its partitions.
type KafkaState struct {
	KafkaProfile
	// Epoch is the generation of the member's last answer with new partitions, or of its last release. It has not been
	// sent the partitions that it got in later generations.
	Epoch    Generation `json:"epoch"`
	Previous Generation `json:"previous"`         // the client has this epoch if the answer with Epoch was lost
	IsFenced bool       `json:"fenced,omitempty"` // it must join again, and keeps its partitions until then
	// Reported has the names of the topics that the client reads, by id. Some may be deleted. Copies share the map.
	Reported map[string]string `json:"reported,omitempty"`
}

type kafkaMember struct {
	KafkaState
	confirmed Generation // the highest epoch in a heartbeat
	answered  Generation // of the group at the last heartbeat: the revocations up to it were sent
}

// StoredKafka is what StoredMember adds for a Kafka member.
type StoredKafka struct {
	KafkaState
	IsAway bool                   `json:"away,omitempty"`
	Owned  map[string]*OwnedTopic `json:"owned,omitempty"` // by name
}

// OwnedTopic has the partitions of a Kafka member in one topic.
type OwnedTopic struct {
	ID      string                      `json:"id"`
	Since   map[partition.ID]Generation `json:"since"` // when the member got each
	Revoked []partition.ID              `json:"revoked,omitempty"`
}

func (g *Group) storedKafka(m *member) *StoredKafka {
	s := &StoredKafka{KafkaState: m.kafka.KafkaState, IsAway: !m.connected, Owned: make(map[string]*OwnedTopic)}
	for p := range m.owned {
		t := s.Owned[p.Topic]
		if t == nil {
			t = &OwnedTopic{ID: g.topics[p.Topic].ID, Since: make(map[partition.ID]Generation)}
			s.Owned[p.Topic] = t
		}
		t.Since[p.ID] = g.partitions[p].since
		if g.partitions[p].revoked != 0 {
			t.Revoked = append(t.Revoked, p.ID)
		}
	}
	return s
}

func (g *Group) restoreKafka(now time.Time, m *member, s *StoredKafka) {
	m.kafka = &kafkaMember{KafkaState: s.KafkaState, confirmed: s.Previous, answered: g.generation}
	m.static = s.Instance != ""
	m.connected = !s.IsAway
	g.addKafka(m)
	for name, t := range s.Owned {
		g.topics[name] = Topic{Name: name, ID: t.ID}
		for id, since := range t.Since {
			p := Partition{name, id}
			o := &ownership{owner: m.id, since: since, target: m.id}
			if slices.Contains(t.Revoked, id) {
				o.revoked = g.generation
				o.deadline = now.Add(m.releaseTime())
				g.moving[p] = true
			}
			g.partitions[p] = o
			m.owned[p] = true
		}
	}
}

func (g *Group) addKafka(m *member) {
	if g.kafka == nil {
		g.kafka = make(map[string]*member)
	}
	g.kafka[m.id] = m
	g.members[m.id] = m
}

// KafkaMember describes a Kafka member.
type KafkaMember struct {
	KafkaState
	User   string
	Topics []string // that it reads, in order
	IsAway bool
}

// Kafka returns the Kafka member with an id.
func (g *Group) Kafka(id string) (KafkaMember, bool) {
	m := g.kafka[id]
	if m == nil {
		return KafkaMember{}, false
	}
	return KafkaMember{KafkaState: m.kafka.KafkaState, User: m.user, Topics: m.patterns, IsAway: !m.connected}, true
}

// HasKafkaMembers also counts those that are away.
func (g *Group) HasKafkaMembers() bool { return len(g.kafka) > 0 }

// ActiveKafkaMembers returns the number of Kafka members that are not away.
func (g *Group) ActiveKafkaMembers() (n int) {
	for _, m := range g.kafka {
		if m.connected {
			n++
		}
	}
	return n
}

// MemberOfInstance returns the id of the Kafka member with an instance id, or "".
func (g *Group) MemberOfInstance(instance string) string {
	if instance == "" {
		return ""
	}
	for id, m := range g.kafka {
		if m.kafka.Instance == instance {
			return id
		}
	}
	return ""
}

// KafkaReads reports whether a Kafka member subscribes to a topic.
func (g *Group) KafkaReads(topic string) bool {
	for _, m := range g.kafka {
		if m.reads(topic) {
			return true
		}
	}
	return false
}

// KafkaTopics returns the topics to which Kafka members subscribe, each once.
func (g *Group) KafkaTopics() []string {
	all := make(map[string]bool)
	for _, m := range g.kafka {
		for _, name := range m.patterns {
			all[name] = true
		}
	}
	return slices.Collect(maps.Keys(all))
}

// KafkaPartitions yields the partitions that Kafka members own.
func (g *Group) KafkaPartitions(yield func(Partition) bool) {
	for _, m := range g.kafka {
		for p := range m.owned {
			if !yield(p) {
				return
			}
		}
	}
}

// AwaitsStart reports whether a free partition needs a position, because its next owner is no Kafka member.
func (g *Group) AwaitsStart(p Partition) bool {
	o := g.partitions[p]
	if o == nil || o.owner != "" || g.HasPosition(p, g.topics[p.Topic].ID) {
		return false
	}
	next := g.members[o.target]
	return next != nil && next.kafka == nil
}

// AwaitingStart yields the partitions for which AwaitsStart is true.
func (g *Group) AwaitingStart(yield func(Partition) bool) {
	for p := range g.moving {
		if g.AwaitsStart(p) && !yield(p) {
			return
		}
	}
}

// LongestRelease returns how long the group has waited for a revoked partition, or 0.
func (g *Group) LongestRelease(now time.Time) (longest time.Duration) {
	for p := range g.moving {
		if o := g.partitions[p]; o.revoked != 0 {
			longest = max(longest, g.members[o.owner].releaseTime()-o.deadline.Sub(now))
		}
	}
	return longest
}

// TopicPartitions are some partitions of one topic, in order.
type TopicPartitions struct {
	Name, ID   string
	Partitions []int32
}

func (g *Group) byTopic(partitions []Partition) (all []TopicPartitions) {
	sortPartitions(partitions)
	for i, p := range partitions {
		if i == 0 || p.Topic != partitions[i-1].Topic {
			all = append(all, TopicPartitions{Name: p.Topic, ID: g.topics[p.Topic].ID})
		}
		t := &all[len(all)-1]
		t.Partitions = append(t.Partitions, int32(p.ID))
	}
	return all
}

// Assignment returns the partitions that a member may read. After a Heartbeat, it is the answer.
func (g *Group) Assignment(id string) []TopicPartitions {
	var all []Partition
	m := cmp.Or(g.members[id], &member{})
	for p := range m.owned {
		if o := g.partitions[p]; o.revoked == 0 && !m.isUnsent(o) {
			all = append(all, p)
		}
	}
	return g.byTopic(all)
}

// Targets returns the partitions that each member should own.
func (g *Group) Targets() map[string][]TopicPartitions {
	partitions := make(map[string][]Partition)
	for p, o := range g.partitions {
		partitions[o.target] = append(partitions[o.target], p)
	}
	all := make(map[string][]TopicPartitions)
	for id := range g.members {
		all[id] = g.byTopic(partitions[id])
	}
	return all
}

// isUnsent reports whether a Kafka member owns a partition that was in none of its answers.
func (m *member) isUnsent(o *ownership) bool { return m.kafka != nil && o.since > m.kafka.Epoch }

func (g *Group) hasUnsent(m *member) bool {
	for p := range m.owned {
		if m.isUnsent(g.partitions[p]) {
			return true
		}
	}
	return false
}
