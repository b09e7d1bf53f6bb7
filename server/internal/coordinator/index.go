package coordinator

import (
	"maps"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/rules/patterntree"
	"github.com/trunkline-mq/trunkline/protocol/address"
)

// groupIndex finds the groups that a change concerns without visiting the others. The lock of its registry guards it.
// Its zero value is empty.
type groupIndex struct {
	sorted      []*Group                // all, by name
	streams     map[string]*streamIndex // the consumers, by topic
	unbound     groupSet                // all others: they may read any topic
	used        topicIndex              // of unbound
	withLetters groupSet                // those with a topic for dead letters
	stored      int                     // how many are not volatile
}

type groupSet = map[*Group]bool

// streamIndex has the consumers of one topic: the groups that share its records, and read no other topic.
type streamIndex struct {
	patterns map[*Group][]string // of each consumer, as in filters
	filters  patterntree.Tree[*Group]
	topicIDs map[*Group]string // of the consumers that can become orphans, as they were added
	perID    map[string]int    // counts the values of topicIDs
}

// stream returns the topic of a consumer, and false for another group.
func (g *groupCore) stream() (topic string, ok bool) {
	topic, ok = g.progress.fixedPattern()
	return topic, ok && !address.HasWildcard(topic)
}

func compareNames(a, b *Group) int { return strings.Compare(a.meta.Name, b.meta.Name) }

// add adds a group with its present settings. It locks the group.
func (x *groupIndex) add(g *Group) {
	i, _ := slices.BinarySearchFunc(x.sorted, g, compareNames)
	x.sorted = slices.Insert(x.sorted, i, g)
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.meta.Volatile {
		x.stored++
	}
	g.room.fixed = fixedBytes(&g.meta)
	if g.state.Size().Positions == 0 && g.room.awaited == 0 {
		g.room.reserved = g.env.reservedBytes(g.meta.Name)
	}
	g.recountLocked()
	if g.set.Records.DeadLetter != "" {
		put(&x.withLetters, g, true)
	}
	topic, ok := g.stream()
	if !ok {
		put(&x.unbound, g, true)
		g.markUnindexedLocked()
		return
	}
	if x.streams[topic] == nil {
		put(&x.streams, topic, new(streamIndex))
	}
	x.streams[topic].add(g)
}

// remove removes a group that was added. It locks the group.
func (x *groupIndex) remove(g *Group) {
	i, _ := slices.BinarySearchFunc(x.sorted, g, compareNames)
	x.sorted = slices.Delete(x.sorted, i, i+1)
	if !g.meta.Volatile {
		x.stored--
	}
	g.uncount()
	delete(x.withLetters, g)
	delete(x.unbound, g)
	x.used.set(g, nil)
	if topic, ok := g.stream(); ok {
		x.streams[topic].remove(g)
		if len(x.streams[topic].patterns) == 0 {
			delete(x.streams, topic)
		}
	}
}

func (s *streamIndex) add(g *Group) {
	patterns := g.set.Records.Patterns()
	if patterns == nil {
		patterns = []string{">"}
	}
	put(&s.patterns, g, patterns)
	for _, pattern := range patterns {
		s.filters.Add(pattern, g)
	}
	if g.meta.Consumer != nil {
		put(&s.topicIDs, g, g.meta.TopicID)
		put(&s.perID, g.meta.TopicID, s.perID[g.meta.TopicID]+1)
	}
}

func (s *streamIndex) remove(g *Group) {
	for _, pattern := range s.patterns[g] {
		s.filters.Remove(pattern, g)
	}
	delete(s.patterns, g)
	if id, ok := s.topicIDs[g]; ok {
		delete(s.topicIDs, g)
		s.perID[id]--
		if s.perID[id] == 0 {
			delete(s.perID, id)
		}
	}
}

// collect adds the consumers to found whose filters overlap a pattern; without patterns, all. s may be nil.
func (s *streamIndex) collect(patterns []string, found groupSet) {
	if s == nil {
		return
	}
	if len(patterns) == 0 {
		for g := range s.patterns {
			found[g] = true
		}
	}
	for _, pattern := range patterns {
		s.filters.Collect(pattern, found)
	}
}

// consumersOf returns the consumers of a topic by name; with patterns, those whose filters overlap one.
func (r *registry) consumersOf(topic string, patterns []string) []*Group {
	found := make(groupSet)
	r.mu.Lock()
	r.index.streams[topic].collect(patterns, found)
	r.mu.Unlock()
	return slices.SortedFunc(maps.Keys(found), compareNames)
}

// readersOf returns the groups that may read a topic, in any order; with patterns, those that may read these subjects.
func (r *registry) readersOf(topic string, patterns []string) []*Group {
	r.mu.Lock()
	defer r.mu.Unlock()
	found := make(groupSet)
	r.index.streams[topic].collect(patterns, found)
	return slices.AppendSeq(slices.Collect(maps.Keys(found)), maps.Keys(r.index.unbound))
}

// concernedBy returns the groups that may read one of the topics, or store their dead letters in one.
func (r *registry) concernedBy(topics ...string) []*Group {
	r.mu.Lock()
	defer r.mu.Unlock()
	found := make(groupSet)
	maps.Copy(found, r.index.withLetters)
	for g := range r.unindexed.all {
		if !r.index.unbound[g] { // it was removed
			r.unindexed.remove(g)
		} else if !r.indexTopicsLocked(g) {
			found[g] = true
		}
	}
	for _, topic := range topics {
		r.index.streams[topic].collect(nil, found)
		r.index.used.groups.Collect(topic, found)
	}
	return slices.Collect(maps.Keys(found))
}

// countConsumers returns the number of a topic's consumers. It is not exact if some may be orphans.
func (r *registry) countConsumers(topic string) (n int, exact bool) {
	id := r.env.streamID(topic)
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.index.streams[topic]
	if s == nil {
		return 0, true
	}
	return len(s.patterns), len(s.topicIDs) == 0 || id != "" && s.perID[id] == len(s.topicIDs)
}
