package share

import (
	"fmt"
	"maps"
	"slices"
)

// Assignment has ascending partitions by the ids of their topics.
type Assignment map[string][]int32

// Subscriber is a member that Assign gives partitions.
type Subscriber struct {
	Topics   map[string]int32 // numbers of partitions, by the ids of the topics that it reads
	Assigned Assignment
}

type place struct {
	topic     string
	partition int32
}

// pool has the partitions of the topics that have the same subscribers.
type pool struct {
	members    []int // indexes in the argument of Assign
	partitions []place
}

// Assign replaces the assignments in the proportions of Kafka's simple assignor. Each partition gets a member, each member
// gets a partition, and members keep their partitions as far as the balance allows.
func Assign(all []*Subscriber) {
	before := make([]Assignment, len(all))
	for i, m := range all {
		before[i] = m.Assigned
		m.Assigned = make(Assignment)
	}
	for _, p := range poolsOf(all) {
		for i, places := range p.spread(before) {
			to := all[p.members[i]].Assigned
			for _, at := range places {
				to[at.topic] = append(to[at.topic], at.partition)
			}
		}
	}
	for _, m := range all {
		for _, partitions := range m.Assigned {
			slices.Sort(partitions)
		}
	}
}

func poolsOf(all []*Subscriber) map[string]pool {
	members := make(map[string][]int)
	sizes := make(map[string]int32)
	for i, m := range all {
		for topic, size := range m.Topics {
			members[topic] = append(members[topic], i)
			sizes[topic] = max(sizes[topic], size) // members notice added partitions at different times
		}
	}
	pools := make(map[string]pool)
	for _, topic := range slices.Sorted(maps.Keys(members)) {
		key := fmt.Sprint(members[topic])
		for id := range sizes[topic] {
			pools[key] = pool{members[topic], append(pools[key].partitions, place{topic, id})}
		}
	}
	return pools
}

// spread returns the partitions of each member. All partitions have the same number of seats, just enough for the members.
func (p pool) spread(before []Assignment) [][]place {
	sharing := (len(p.members) + len(p.partitions) - 1) / len(p.partitions)
	least := sharing * len(p.partitions) / len(p.members)
	extra := sharing * len(p.partitions) % len(p.members) // members with one more partition
	seats := make(map[place]int, len(p.partitions))
	for _, at := range p.partitions {
		seats[at] = sharing
	}
	next := make([][]place, len(p.members))
	fill := func(i, limit int, from []place) {
		for _, at := range from {
			if len(next[i]) >= limit {
				return
			}
			if seats[at] > 0 && (sharing == 1 || !slices.Contains(next[i], at)) {
				seats[at]--
				next[i] = append(next[i], at)
			}
		}
	}
	for i, member := range p.members {
		fill(i, least+min(extra, 1), before[member].places())
		if len(next[i]) > least {
			extra--
		}
	}
	free := p.partitions
	for _, limit := range []int{least, least + 1} {
		for i := range next {
			for len(free) > 0 && seats[free[0]] == 0 {
				free = free[1:]
			}
			fill(i, limit, free)
		}
	}
	return next
}

func (a Assignment) places() (all []place) {
	for _, topic := range slices.Sorted(maps.Keys(a)) {
		for _, id := range a[topic] {
			all = append(all, place{topic, id})
		}
	}
	return all
}
