package coordinator

import (
	"maps"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/rules/patterntree"
)

// The topics of a group that is no consumer change with its members and positions. The group only marks itself then, and
// the next change of a topic indexes it again. So idle groups add nothing to the cost of that change.

// topicIndex finds groups by the topics that they use. Its zero value is empty.
type topicIndex struct {
	patterns map[*Group][]string
	groups   patterntree.Tree[*Group]
}

// set replaces the topics and patterns of a group.
func (x *topicIndex) set(g *Group, patterns []string) {
	for _, pattern := range x.patterns[g] {
		x.groups.Remove(pattern, g)
	}
	delete(x.patterns, g)
	for _, pattern := range patterns {
		x.groups.Add(pattern, g)
	}
	if len(patterns) > 0 {
		put(&x.patterns, g, patterns)
	}
}

// markUnindexedLocked is called when the group may have got a pattern or a position.
func (g *Group) markUnindexedLocked() {
	if _, isConsumer := g.stream(); !isConsumer {
		g.registry.unindexed.add(g)
	}
}

// indexedTopicsMax limits the topics of an indexed group. With more, a visit at each change is cheaper than the index.
const indexedTopicsMax = 16

// indexTopicsLocked indexes a marked group. It returns false and keeps the mark if the group is busy or has too many topics.
func (r *registry) indexTopicsLocked(g *Group) bool {
	if !g.mu.TryLock() { // all lookups would wait
		return false
	}
	defer g.mu.Unlock()
	used := make(map[string]bool)
	for at := range g.state.Partitions() {
		used[at.Topic] = true
		if len(used) > indexedTopicsMax {
			return false
		}
	}
	for _, c := range g.positions.commits { // a failure brings their positions back
		for _, p := range c.before {
			used[p.Topic] = true
		}
	}
	for _, pattern := range slices.Concat(g.topics.patternsLocked(), g.state.KafkaTopics()) {
		used[pattern] = true
	}
	r.index.used.set(g, slices.Collect(maps.Keys(used)))
	r.unindexed.remove(g)
	return true
}
