package group

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// Join adds a member, or connects a static one again. The partitions follow with the next Tick.
type Join struct {
	Member   string
	User     string   // empty: the server has no users
	Static   bool     // Member was chosen by the client, which may return with it
	Patterns []string // topics to read; with the wildcards of SUB
	Session  time.Duration
	Release  time.Duration // the time to accept a Revoke; 0: Session
}

func (e Join) apply(g *Group, _ time.Time) error {
	m := g.members[e.Member]
	if m == nil {
		g.members[e.Member] = &member{
			id: e.Member, user: e.User, static: e.Static, patterns: e.Patterns, session: e.Session, release: e.Release,
			connected: true, owned: make(map[Partition]bool),
		}
		g.stale = true
		return nil
	}
	// The same member in a new process or on a new connection: the earlier one reads no longer.
	if m.connected {
		g.effects = append(g.effects, Fence{m.id, "another client has joined with the same member id"})
	}
	g.stale = g.stale || !slices.Equal(m.patterns, e.Patterns)
	m.patterns = e.Patterns
	m.session = e.Session
	m.release = e.Release
	m.connected = true
	m.returned = true
	m.expires = time.Time{}
	m.user = e.User
	g.generation++ // commits of the earlier client are outdated
	for p := range m.owned {
		o := g.partitions[p]
		if o.revoked != 0 || g.isPending(p) { // the new client must not read it now
			g.free(p)
			continue
		}
		o.since = g.generation
	}
	g.effects = append(g.effects, Save{Members: true})
	return nil
}

// Leave removes a member at its own request.
type Leave struct{ Member string }

func (e Leave) apply(g *Group, _ time.Time) error {
	m := g.members[e.Member]
	if m == nil {
		return ErrUnknownMember
	}
	g.remove(m)
	return nil
}

// Disconnect reports that a member's connection has ended. A static member keeps its partitions until its session ends.
type Disconnect struct{ Member string }

func (e Disconnect) apply(g *Group, now time.Time) error {
	m := g.members[e.Member]
	switch {
	case m == nil:
		return ErrUnknownMember
	case !m.static:
		g.remove(m)
	default:
		m.connected = false
		m.expires = now.Add(m.session)
		for p := range m.owned {
			if g.partitions[p].revoked != 0 {
				g.free(p)
			}
		}
	}
	return nil
}

// Accept confirms that a member no longer reads the partitions that were revoked up to a generation.
type Accept struct {
	Member     string
	Generation Generation
}

func (e Accept) apply(g *Group, _ time.Time) error {
	m := g.members[e.Member]
	if m == nil {
		return ErrUnknownMember
	}
	for p := range m.owned {
		if o := g.partitions[p]; o.revoked != 0 && o.revoked <= e.Generation {
			g.free(p)
		}
	}
	g.handOut()
	return nil
}

// Commit moves the positions of partitions that the member owns. Either all are moved or none.
type Commit struct {
	Member     string
	Generation Generation
	Positions  []Position
}

// Check returns the error that Step would return, and changes nothing.
func (e Commit) Check(g *Group) error {
	if g.members[e.Member] == nil {
		return ErrUnknownMember
	}
	for _, p := range e.Positions {
		o := g.partitions[p.Partition]
		switch {
		case o == nil || g.positions[p.Partition].topicID == "" || o.owner != e.Member || e.Generation < o.since || e.Generation > g.generation:
			return &PositionError{p, ErrStale}
		case p.Next < g.positions[p.Partition].next:
			return &PositionError{p, ErrBackwards}
		}
	}
	return nil
}

func (e Commit) apply(g *Group, _ time.Time) error {
	if err := e.Check(g); err != nil {
		return err
	}
	for _, p := range e.Positions {
		g.move(p)
	}
	g.effects = append(g.effects, Save{Positions: e.Positions})
	return nil
}

// move sets the position of a partition that has one.
func (g *Group) move(to Position) {
	at := g.positions[to.Partition]
	at.next = to.Next
	at.note = Note{}
	g.setPosition(to.Partition, at)
}

// PositionError says which position of an event was refused.
type PositionError struct {
	Position Position
	Err      error
}

func (e *PositionError) Error() string { return e.Err.Error() }

// Unwrap returns the reason.
func (e *PositionError) Unwrap() error { return e.Err }

// Seek moves positions in any direction. With members it needs Force. The members get their partitions assigned again, with
// the new positions. Kafka members read positions only for new partitions, so they have to join again.
type Seek struct {
	Positions []Position
	TopicIDs  map[string]string // by topic name
	Force     bool
}

func (e Seek) apply(g *Group, _ time.Time) error {
	if len(g.members) > 0 && !e.Force {
		return ErrActive
	}
	var moved []Partition
	for _, p := range e.Positions {
		g.setPosition(p.Partition, position{next: p.Next, topicID: e.TopicIDs[p.Topic], order: g.order})
		moved = append(moved, p.Partition)
	}
	g.effects = append(g.effects, Save{Positions: e.Positions, Members: true})
	g.reassign(moved)
	return nil
}

// Reassign makes the owners of partitions continue at the committed offsets, because the logs were truncated.
type Reassign struct{ Partitions []Partition }

func (e Reassign) apply(g *Group, _ time.Time) error {
	owned := slices.DeleteFunc(slices.Clone(e.Partitions), func(p Partition) bool { return g.Owner(p) == "" })
	if len(owned) > 0 {
		g.effects = append(g.effects, Save{Members: true})
		g.reassign(owned)
	}
	return nil
}

// reassign begins a generation in which the owners get these partitions again.
func (g *Group) reassign(partitions []Partition) {
	g.generation++
	for _, p := range partitions {
		if m := g.kafka[g.Owner(p)]; m != nil {
			m.kafka.IsFenced = true
		} else if g.Owner(p) != "" {
			g.partitions[p].since = g.generation // a commit with an earlier generation would undo the change
		}
	}
	for _, id := range slices.Sorted(maps.Keys(g.members)) {
		m := g.members[id]
		var moved []Partition
		for _, p := range partitions {
			if m.owned[p] && g.partitions[p].revoked == 0 {
				moved = append(moved, p)
			}
		}
		g.assign(m, moved)
	}
}

// Trim reports that the records below an offset were deleted. A position below it moves up.
type Trim struct {
	Position
	Hidden int64 // how many of the offsets that it passes had no records to read
}

func (e Trim) apply(g *Group, _ time.Time) error {
	at, ok := g.positions[e.Partition]
	if !ok || at.next >= e.Next {
		return nil
	}
	at.skipped += int64(e.Next-at.next) - e.Hidden
	at.next = e.Next
	at.note = Note{}
	g.setPosition(e.Partition, at)
	g.effects = append(g.effects, Save{Positions: []Position{e.Position}})
	return nil
}

// Truncate reports that a log ends at an offset, because later records were lost. A position behind it moves back.
type Truncate struct{ Position }

func (e Truncate) apply(g *Group, _ time.Time) error {
	if at, ok := g.positions[e.Partition]; ok && at.next > e.Next {
		g.move(e.Position)
		g.effects = append(g.effects, Save{Positions: []Position{e.Position}})
	}
	return nil
}

// Forget removes the positions in a topic that was deleted.
type Forget struct{ Topic, TopicID string }

func (e Forget) apply(g *Group, _ time.Time) error {
	before := len(g.positions)
	for p, at := range g.positions {
		if p.Topic == e.Topic && at.topicID == e.TopicID {
			g.removePosition(p)
		}
	}
	if len(g.positions) < before {
		g.generation = max(g.generation, 1) // HasBegun stays true
		g.effects = append(g.effects, Save{Members: true})
	}
	return nil
}

// Topics replaces the topics that members read. Positions in other topics stay.
type Topics struct{ Topics []Topic }

func (e Topics) apply(g *Group, now time.Time) error {
	keep := make(map[string]bool, len(e.Topics))
	for _, t := range e.Topics {
		keep[t.Name] = true
	}
	change := ChangeTopics{Topics: e.Topics}
	for name := range g.topics {
		if !keep[name] {
			change.Removed = append(change.Removed, name)
		}
	}
	g.stale = true
	return change.apply(g, now)
}

// ChangeTopics is Topics for some topics only. It costs little if the members read many others.
type ChangeTopics struct {
	Topics  []Topic  // that members read, and that are new or have changed
	Removed []string // names of topics that members do not read any more
}

func (e ChangeTopics) apply(g *Group, _ time.Time) error {
	for _, name := range e.Removed {
		g.removeTopic(name)
	}
	var fresh []Position
	for _, t := range e.Topics {
		if g.topics[t.Name].ID != t.ID {
			g.removePartitions(t.Name, 0)
		}
		if g.HasKafkaMembers() { // a new coordinator may not have seen the newest partitions yet
			t = g.withAllPartitions(t)
		}
		g.removePartitions(t.Name, len(t.Start))
		g.stale = g.stale || g.topics[t.Name].isRemoved
		g.topics[t.Name] = t
		for id, start := range t.Start {
			p := Partition{t.Name, partition.ID(id)}
			if at, ok := g.positions[p]; start != Undecided && (!ok || at.topicID != t.ID) {
				g.setPosition(p, position{next: start, topicID: t.ID})
				fresh = append(fresh, Position{p, start})
			}
			if g.partitions[p] == nil {
				g.partitions[p] = &ownership{}
				g.added = append(g.added, p)
			}
		}
	}
	if len(fresh) > 0 {
		sortPositions(fresh)
		g.effects = append(g.effects, Save{Positions: fresh, Before: true})
	}
	return nil
}

// withAllPartitions extends a topic to the partitions that the group has of it.
func (g *Group) withAllPartitions(t Topic) Topic {
	t.Start = slices.Clip(t.Start)
	for g.partitions[Partition{t.Name, partition.ID(len(t.Start))}] != nil {
		t.Start = append(t.Start, Undecided)
	}
	return t
}

// removeTopic removes a topic, unless Kafka members still read it. Their partitions are revoked instead, because another
// member may subscribe to the topic before they have stopped. A later Topics removes it.
func (g *Group) removeTopic(name string) {
	t := g.withAllPartitions(g.topics[name])
	for id := range t.Start {
		if g.kafka[g.Owner(Partition{name, partition.ID(id)})] != nil {
			t.isRemoved = true
			g.topics[name] = t
			g.stale = true
			return
		}
	}
	g.removePartitions(name, 0)
	delete(g.topics, name)
}

// removePartitions removes the partitions of a topic from an id on.
func (g *Group) removePartitions(topic string, first int) {
	for id := first; ; id++ {
		p := Partition{topic, partition.ID(id)}
		o := g.partitions[p]
		if o == nil {
			return
		}
		if m := g.members[o.owner]; m != nil {
			delete(m.owned, p)
			g.stale = true // the others may have more partitions now
		}
		delete(g.partitions, p)
		delete(g.moving, p)
	}
}

func sortPartitions(all []Partition) { slices.SortFunc(all, comparePartitions) }

func comparePartitions(a, b Partition) int {
	if c := strings.Compare(a.Topic, b.Topic); c != 0 {
		return c
	}
	return int(a.ID) - int(b.ID)
}

func sortPositions(all []Position) {
	slices.SortFunc(all, func(a, b Position) int { return comparePartitions(a.Partition, b.Partition) })
}

// ErrGone returns the error for a client whose membership in a group has ended.
func ErrGone(name string) *errcode.Error {
	return errcode.New(errcode.StaleGeneration, fmt.Sprintf("this connection is not a member of group %s any more", name), "join again")
}

// Refusal returns the client's error for a member's event that Step has refused. name is that of the group.
func (g *Group) Refusal(name string, err error) *errcode.Error {
	var at *PositionError
	if !errors.As(err, &at) {
		return ErrGone(name)
	}
	addr := address.AppendAddress(nil, at.Position.Topic, at.Position.ID, at.Position.Next)
	if errors.Is(err, ErrBackwards) {
		next, _ := g.Next(at.Position.Partition)
		return errcode.New(errcode.OffsetOutOfRange, fmt.Sprintf("%s is before the committed offset %d of group %s", addr, next, name),
			"commit higher offsets; GROUP SEEK moves back")
	}
	return errcode.New(errcode.StaleGeneration, fmt.Sprintf("%s is not owned by this member of group %s in that generation", addr, name),
		"commit only partitions that were assigned and not revoked, with the generation of the newest event")
}
