// Package group decides which member of a consumer group reads which partition. It is a state machine: Step takes an
// event and returns what the caller must do. It has no clock and does no I/O, so that the server, the fake server for
// tests, and random tests run the same code.
//
// The server assigns the partitions. A partition moves in two steps: its owner is asked to release it, and only after
// that it is assigned to the next member. A member that does not answer loses its membership and with it all its
// partitions. So a partition never has two owners, and members keep reading what does not move.
//
// Each change of owners has a higher generation. A member names the generation that it knows when it commits, so that a
// member that has lost a partition cannot move its position.
package group

import (
	"cmp"
	"errors"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Partition is one partition of a topic.
type Partition struct {
	Topic string
	ID    partition.ID
}

// Position is the next offset that a group reads in a partition.
type Position struct {
	Partition
	Next record.Offset
}

// Generation counts the changes of owners in a group.
type Generation int64

// Topic is a topic that members read.
type Topic struct {
	Name string
	ID   string // differs after the topic was deleted and created again
	// Start is the first offset to read in each partition, for partitions that have no position yet. Partitions with Undecided
	// are assigned only to Kafka members.
	Start []record.Offset
	// IsOpening means that the positions are not checked yet. Owners keep their partitions, and none is assigned.
	IsOpening bool

	isRemoved bool // it stays only for the Kafka members that have to release its partitions
}

// Undecided is the start of a partition whose log cannot be read now, or whose owner chooses the start.
const Undecided record.Offset = -1

// position is where a group continues in a partition.
type position struct {
	next    record.Offset
	topicID string // the position is void if the topic has another id now
	skipped int64  // records that were deleted before the group read them
	note    Note
	order   Order
}

// Note holds the extra fields of an offset commit from Kafka's clients. Any other move of the position clears it.
type Note struct {
	Metadata    string        `json:"metadata,omitempty"`
	ClientEpoch *record.Epoch `json:"client_epoch,omitempty"` // leader epoch of the last record that the client has read
	Mirrored    bool          `json:"mirrored,omitempty"`     // a mirror has set the position
}

// Errors of Step. The event had no effect.
var (
	ErrUnknownMember = errors.New("not a member of the group")
	ErrStale         = errors.New("the partition belongs to another member, or the generation is outdated")
	ErrBackwards     = errors.New("the offset is below the committed offset")
	ErrActive        = errors.New("the group has members")
)

// Event is something that happens to a group.
type Event interface {
	apply(g *Group, now time.Time) error
}

// Effect is something that the caller of Step must do, in the given order.
type Effect interface{ effect() }

// Assign gives more partitions to a member, with the position in each.
type Assign struct {
	Member     string
	Generation Generation
	Positions  []Position
}

// Revoke tells a member to stop reading partitions. It confirms with Accept.
type Revoke struct {
	Member     string
	Generation Generation
	Partitions []Partition
}

// Fence tells a member that it is none any more.
type Fence struct {
	Member string
	Reason string
}

// Save has the caller store a change.
type Save struct {
	Positions []Position
	Members   bool // the members, their partitions or the generation have changed
	// Before is set if the change must be durable before the effects that follow it. Otherwise a crash could repeat the
	// choice where to start with another result.
	Before bool
}

func (Assign) effect() {}
func (Revoke) effect() {}
func (Fence) effect()  {}
func (Save) effect()   {}

// member is a consumer.
type member struct {
	id        string
	user      string
	static    bool // the client chose the id and can return with it
	patterns  []string
	session   time.Duration
	release   time.Duration // see Join
	connected bool
	returned  bool      // connected again, without an Assign since
	expires   time.Time // end of the session of a member that mayExpire
	owned     map[Partition]bool
	kafka     *kafkaMember // nil: it has sent Join
}

// mayExpire reports whether the member has no connection whose end would be reported.
func (m *member) mayExpire() bool { return !m.connected || m.kafka != nil }

func (m *member) reads(topic string) bool {
	if m.kafka == nil {
		return MatchesAny(m.patterns, topic)
	}
	_, found := slices.BinarySearch(m.patterns, topic) // a regular expression may select thousands
	return found
}

// releaseTime returns how long the member may take to release a revoked partition.
func (m *member) releaseTime() time.Duration {
	if m.kafka == nil {
		return cmp.Or(m.release, m.session)
	}
	return time.Duration(m.kafka.ReleaseMS) * time.Millisecond
}

// ownership is the state of a partition.
type ownership struct {
	owner    string     // empty: none
	since    Generation // when the owner got it
	revoked  Generation // when the owner got a Revoke; 0: it did not
	deadline time.Time  // for the release
	target   string     // the member that should own it; empty: none
}

// Group is the state of one group. It is not safe for concurrent use.
type Group struct {
	generation Generation
	members    map[string]*member
	kafka      map[string]*member // the Kafka members among them
	topics     map[string]Topic   // that members read
	partitions map[Partition]*ownership
	moving     map[Partition]bool     // partitions whose owner is not their target; others may be included
	added      []Partition            // since the last Tick
	positions  map[Partition]position // also of topics that no member reads now
	stale      bool                   // the assignment must be computed again
	pending    map[pendingKey]int     // number of transactions that may move each position
	order      Order
	noteBytes  int // the sum of Note.ExtraBytes over positions
	effects    []Effect
}

// New returns a group without members.
func New() *Group {
	return &Group{
		members: make(map[string]*member), topics: make(map[string]Topic), partitions: make(map[Partition]*ownership),
		moving:    make(map[Partition]bool),
		positions: make(map[Partition]position),
	}
}

// Step applies an event and returns what to do. After an error there is nothing to do.
func (g *Group) Step(now time.Time, e Event) ([]Effect, error) {
	g.effects = nil
	err := e.apply(g, now)
	return g.effects, err
}

// Generation returns the generation of the newest change of owners.
func (g *Group) Generation() Generation { return g.generation }

// Owner returns the member that owns a partition, or "".
func (g *Group) Owner(p Partition) string {
	if o := g.partitions[p]; o != nil {
		return o.owner
	}
	return ""
}

// Owned returns the partitions of a member, in order.
func (g *Group) Owned(id string) []Partition {
	if m := g.members[id]; m != nil {
		return slices.SortedFunc(maps.Keys(m.owned), comparePartitions)
	}
	return nil
}

// Members returns the number of members, also of those that are away.
func (g *Group) Members() int { return len(g.members) }

// HasMember reports whether there is a member with this id, which may be away.
func (g *Group) HasMember(id string) bool { return g.members[id] != nil }

// Next returns the position of a partition. It is false if the group has none there.
func (g *Group) Next(p Partition) (record.Offset, bool) {
	at, ok := g.positions[p]
	return at.next, ok
}

// HasPosition reports whether the group has a position in a partition of the topic with this id.
func (g *Group) HasPosition(p Partition, topicID string) bool {
	at, ok := g.positions[p]
	return ok && at.topicID == topicID
}

// HasBegun reports whether the group has or had positions.
func (g *Group) HasBegun() bool { return len(g.positions) > 0 || g.generation > 0 }

// Skipped returns how many records of a partition were deleted before the group read them.
func (g *Group) Skipped(p Partition) int64 { return g.positions[p].skipped }

// StoredPosition is a position with all that is stored of it.
type StoredPosition struct {
	Position
	TopicID string
	Skipped int64 // records that were deleted before the group read them
	Note
	Order Order `json:"-"`
}

// Stored returns what is stored of the position in a partition.
func (g *Group) Stored(p Partition) StoredPosition {
	at := g.positions[p]
	return StoredPosition{Position{p, at.next}, at.topicID, at.skipped, at.note, at.order}
}

// Partitions returns the partitions with a position, in any order.
func (g *Group) Partitions() iter.Seq[Partition] { return maps.Keys(g.positions) }

// Positions returns all positions, ordered by topic and partition.
func (g *Group) Positions() []StoredPosition {
	all := make([]StoredPosition, 0, len(g.positions))
	for p, at := range g.positions {
		all = append(all, StoredPosition{Position{p, at.next}, at.topicID, at.skipped, at.note, at.order})
	}
	SortPositions(all)
	return all
}

// SortPositions orders positions by topic and partition.
func SortPositions(all []StoredPosition) {
	slices.SortFunc(all, func(a, b StoredPosition) int { return comparePartitions(a.Partition, b.Partition) })
}

// Put sets a position that no member or a Kafka member owns, in any direction. A negative one removes it.
func (g *Group) Put(p StoredPosition) {
	if p.Next < 0 {
		g.removePosition(p.Partition)
		return
	}
	at := position{next: p.Next, topicID: p.TopicID, note: p.Note, order: p.Order}
	if old := g.positions[p.Partition]; old.topicID == p.TopicID && old.next <= p.Next {
		at.skipped = old.skipped + p.Skipped
	}
	g.setPosition(p.Partition, at)
}

// Revert sets a position to an earlier result of Stored.
func (g *Group) Revert(p StoredPosition) {
	if p.TopicID == "" {
		g.removePosition(p.Partition)
		return
	}
	g.setPosition(p.Partition, position{next: p.Next, topicID: p.TopicID, skipped: p.Skipped, note: p.Note, order: p.Order})
}

// HasPositions reports whether the group has any position.
func (g *Group) HasPositions() bool { return len(g.positions) > 0 }

// UserOf returns the user of a member. It is empty if there is no such member, or if it has joined a server without users.
func (g *Group) UserOf(id string) string {
	if m := g.members[id]; m != nil {
		return m.user
	}
	return ""
}

// StoredMember is what is stored of a member that may return.
type StoredMember struct {
	ID         string
	User       string
	Patterns   []string
	Session    time.Duration
	Partitions []Partition  // empty with Kafka
	Kafka      *StoredKafka // nil: it has sent Join
}

// StoredMembers returns the static members and the Kafka members, by id.
func (g *Group) StoredMembers() []StoredMember {
	var all []StoredMember
	for _, id := range slices.Sorted(maps.Keys(g.members)) {
		if m := g.members[id]; m.kafka != nil {
			all = append(all, StoredMember{ID: id, User: m.user, Patterns: m.patterns, Session: m.session, Kafka: g.storedKafka(m)})
		} else if m.static {
			all = append(all, StoredMember{ID: id, User: m.user, Patterns: m.patterns, Session: m.session, Partitions: g.Owned(id)})
		}
	}
	return all
}

// Restore sets the state of a new group to a stored one. The members have their sessions from now on to return.
func (g *Group) Restore(now time.Time, generation Generation, positions []StoredPosition, members []StoredMember) {
	g.generation = generation
	for _, p := range positions {
		g.setPosition(p.Partition, position{next: p.Next, topicID: p.TopicID, skipped: p.Skipped, note: p.Note, order: p.Order})
		g.order = max(g.order, p.Order)
		if g.topics[p.Topic].ID == "" {
			g.topics[p.Topic] = Topic{Name: p.Topic, ID: p.TopicID}
		}
	}
	for _, s := range members {
		m := &member{
			id: s.ID, user: s.User, static: true, patterns: s.Patterns, session: s.Session,
			expires: now.Add(s.Session), owned: make(map[Partition]bool),
		}
		for _, p := range s.Partitions {
			if g.partitions[p] == nil {
				g.partitions[p] = &ownership{owner: s.ID, since: generation, target: s.ID}
				m.owned[p] = true
			}
		}
		g.members[s.ID] = m
		if s.Kafka != nil {
			g.restoreKafka(now, m, s.Kafka)
		}
	}
	for p := range g.partitions { // those of a topic have no gaps
		for p.ID--; p.ID >= 0 && g.partitions[p] == nil; p.ID-- {
			g.partitions[p] = &ownership{}
		}
	}
	g.stale = true
}

// Settled reports whether every partition belongs to the member that should own it. If not, the next Tick or a member's
// answer changes something.
func (g *Group) Settled() bool {
	if g.stale || len(g.added) > 0 {
		return false
	}
	for p := range g.moving {
		o := g.partitions[p]
		if o.owner != o.target || o.revoked != 0 {
			return false
		}
	}
	for _, m := range g.kafka {
		if m.connected && g.hasUnsent(m) {
			return false
		}
	}
	return true
}

// Advance sets the position of a partition whose records are shared, and how many were deleted before the group read them.
func (g *Group) Advance(p Partition, next record.Offset, skipped int64) {
	at := g.positions[p]
	at.next = next
	at.skipped = skipped
	at.note = Note{}
	g.setPosition(p, at)
}
