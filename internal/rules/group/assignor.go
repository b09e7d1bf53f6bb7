package group

import (
	"cmp"
	"slices"
)

// Assignor is a rule that chooses the owners of partitions. The names are Kafka's.
type Assignor string

// The assignors.
const (
	UniformAssignor Assignor = "uniform" // equal shares, and few moves
	RangeAssignor   Assignor = "range"   // the same partition of equally large topics has the same owner
)

// Assignor returns the one that most Kafka members ask for. A tie means UniformAssignor.
func (g *Group) Assignor() Assignor {
	votes := make(map[Assignor]int)
	for _, m := range g.kafka {
		votes[m.kafka.Assignor]++
	}
	if votes[RangeAssignor] > votes[UniformAssignor] {
		return RangeAssignor
	}
	return UniformAssignor
}

// rangeTargets gives each reader of a topic consecutive partitions. Static members are ordered by their instance ids,
// so that a restart moves nothing.
func (g *Group) rangeTargets(ids []string) map[string][]int {
	key := func(n int) string {
		if m := g.kafka[ids[n]]; m != nil {
			return cmp.Or(m.kafka.Instance, m.id)
		}
		return ids[n]
	}
	readers := g.readers(ids)
	targets := make(map[string][]int, len(g.topics))
	for name, t := range g.topics {
		ordered := slices.SortedStableFunc(slices.Values(readers[name]), func(a, b int) int { return cmp.Compare(key(a), key(b)) })
		rest := slices.Repeat([]int{-1}, len(t.Start))
		targets[name] = rest
		for i, n := range ordered {
			waiting := len(ordered) - i
			share := (len(rest) + waiting - 1) / waiting
			for id := range share {
				rest[id] = n
			}
			rest = rest[share:]
		}
	}
	return targets
}
