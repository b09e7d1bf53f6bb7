package coordinator

import (
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/runningsum"
)

// GroupCounts counts the groups of a coordinator that a scope's view shows.
type GroupCounts struct {
	Scoped    int // the groups of List with a colon in their name
	Consumers int // the consumers of the served streams that the view shows
	Hosted    int // the part of Consumers whose stream has a replica on the scope's broker
}

// The indexes in registry.counts. The key of a count is the part of the groups' names before the colon, which is their prefix.
const (
	sumScoped = iota
	sumConsumers
	sumHosted
)

// CountGroups visits only the topics that have changed, or whose groups have. It returns false while the groups are not in
// service, or some may be orphans.
func (c *Coordinator) CountGroups(scope broker.Scope) (_ GroupCounts, exact bool) {
	if !c.Runs() {
		return GroupCounts{}, false
	}
	r := c.groups
	sum, release := r.counts.Use(scope)
	defer release()
	sum.Follow(c.env.broker.Topics(), r.prefixes)
	exact = true
	total := sum.Total(func(prefix string, m runningsum.Marker) (runningsum.Counts, bool) {
		_, isExact := r.countConsumers(prefix)
		exact = exact && isExact
		scoped, consumers := r.countShown(prefix, scope.View)
		counts := runningsum.Counts{sumScoped: int64(scoped)}
		t := c.env.topics.lookup(prefix)
		if t == nil || consumers == 0 || !scope.View.ShowsStream(prefix) {
			return counts, isExact
		}
		t.ArmAssignments(m)
		counts[sumConsumers] = int64(consumers)
		if t.HasAnyReplica(scope.Broker) {
			counts[sumHosted] = int64(consumers)
		}
		return counts, isExact
	})
	return GroupCounts{Scoped: int(total[sumScoped]), Consumers: int(total[sumConsumers]), Hosted: int(total[sumHosted])}, exact
}

// countShown counts the groups with a prefix that a view shows, and the consumers among them.
func (r *registry) countShown(prefix string, view access.View) (scoped, consumers int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	groups := r.index.withPrefix(prefix)
	var ofStream map[*Group][]string
	if s := r.index.streams[prefix]; s != nil {
		ofStream = s.patterns
	}
	if view.ShowsAll() {
		return len(groups), len(ofStream)
	}
	for _, g := range groups {
		if !view.ShowsGroup(g.meta.Name) {
			continue
		}
		scoped++
		if _, isConsumer := ofStream[g]; isConsumer {
			consumers++
		}
	}
	return scoped, consumers
}

// withPrefix returns the part of x.sorted whose names begin with a prefix and a colon.
func (x *groupIndex) withPrefix(prefix string) []*Group {
	compare := func(g *Group, name string) int { return strings.Compare(g.meta.Name, name) }
	first, _ := slices.BinarySearchFunc(x.sorted, prefix+":", compare)
	end, _ := slices.BinarySearchFunc(x.sorted, prefix+string(':'+1), compare)
	return x.sorted[first:end]
}

// prefixes returns the prefixes of all groups.
func (r *registry) prefixes() (all []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, g := range r.index.sorted {
		if prefix, _, isScoped := strings.Cut(g.meta.Name, ":"); isScoped {
			all = append(all, prefix)
		}
	}
	return slices.Compact(all)
}

// markCountsLocked is called after a group was added to the index or removed from it.
func (r *registry) markCountsLocked(g *Group) {
	prefix, _, isScoped := strings.Cut(g.meta.Name, ":")
	switch {
	case !isScoped:
	case len(r.index.withPrefix(prefix)) == 0:
		r.counts.Each(func(sum *runningsum.Sum[string]) { sum.Remove(prefix) })
	default:
		r.counts.Each(func(sum *runningsum.Sum[string]) { sum.Mark(prefix) })
	}
}
