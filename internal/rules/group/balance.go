package group

import (
	"maps"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/protocol/address"

	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// balanceRounds limits the passes over all topics. A move between two members can allow another one if the members read
// different topics, but the last ones improve little.
const balanceRounds = 10

// balancer holds the members as numbers, because a group may have a thousand members and ten thousand topics.
type balancer struct {
	ids  []string // by number, in order
	load []int    // number of partitions by member
	away []bool   // static members that are not connected: they keep what they have
}

// balance chooses the member that should own each partition.
func (g *Group) balance() {
	ids := slices.Sorted(maps.Keys(g.members))
	choose := g.uniformTargets
	if g.Assignor() == RangeAssignor {
		choose = g.rangeTargets
	}
	for name, targets := range choose(ids) {
		for id, target := range targets {
			o := g.partitions[Partition{name, partition.ID(id)}]
			o.target = ""
			if target >= 0 {
				o.target = ids[target]
			}
			if o.target != o.owner {
				g.moving[Partition{name, partition.ID(id)}] = true
			}
		}
	}
}

// uniformTargets returns an index into ids, or -1, for each topic and partition. Members keep what they have, unless
// another one that reads the same topic has at least two partitions less. So no more partitions move than needed.
func (g *Group) uniformTargets(ids []string) map[string][]int {
	b := balancer{ids: ids}
	b.load = make([]int, len(b.ids))
	b.away = make([]bool, len(b.ids))
	for n, id := range b.ids {
		b.away[n] = !g.members[id].connected
	}
	topics := slices.Sorted(maps.Keys(g.topics))
	readers := g.readers(b.ids)
	targets := make(map[string][]int, len(topics)) // by topic and partition
	for _, name := range topics {
		all := make([]int, len(g.topics[name].Start))
		for id := range all {
			all[id] = -1
			if owner := g.partitions[Partition{name, partition.ID(id)}].owner; owner != "" {
				n, _ := slices.BinarySearch(b.ids, owner)
				if _, reads := slices.BinarySearch(readers[name], n); reads {
					all[id] = n
					b.load[n]++
				}
			}
		}
		targets[name] = all
	}
	for _, name := range topics {
		for id, target := range targets[name] {
			if target < 0 && len(readers[name]) > 0 {
				least := b.least(readers[name])
				targets[name][id] = least
				b.load[least]++
			}
		}
	}
	for round := 0; round < balanceRounds; round++ {
		moved := false
		for _, name := range topics {
			moved = b.level(targets[name], readers[name]) || moved
		}
		if !moved {
			break
		}
	}
	return targets
}

// place chooses the members that should own new partitions. The others stay, because each new one goes to a member with few.
func (g *Group) place(added []Partition) {
	load := make(map[string]int, len(g.members))
	for id, m := range g.members {
		load[id] = len(m.owned)
	}
	for p := range g.moving {
		o := g.partitions[p]
		load[o.target]++
		load[o.owner]--
	}
	ids := slices.Sorted(maps.Keys(g.members))
	for _, p := range added {
		o := g.partitions[p]
		if o == nil { // it was removed again
			continue
		}
		for _, id := range ids {
			m := g.members[id]
			least := g.members[o.target]
			if m.reads(p.Topic) && (least == nil || m.connected && !least.connected || m.connected == least.connected && load[id] < load[o.target]) {
				o.target = id
			}
		}
		if o.target != "" {
			load[o.target]++
			g.moving[p] = true
		}
	}
}

// level moves partitions of one topic from members with many partitions to members with few.
func (b *balancer) level(targets, readers []int) (moved bool) {
	if len(readers) < 2 {
		return false
	}
	least := b.least(readers)
	for id, target := range targets {
		if b.away[least] || b.load[target] < b.load[least]+2 {
			continue
		}
		b.load[target]--
		b.load[least]++
		targets[id] = least
		moved = true
		least = b.least(readers)
	}
	return moved
}

// least returns the member that gets the next partition.
func (b *balancer) least(members []int) int {
	least := members[0]
	for _, n := range members[1:] {
		if b.away[n] == b.away[least] && b.load[n] < b.load[least] || b.away[least] && !b.away[n] {
			least = n
		}
	}
	return least
}

// readers returns the numbers of the members that read each topic, in order.
func (g *Group) readers(ids []string) map[string][]int {
	classes := make(map[string][]int) // members by their patterns, which are usually the same for all
	for n, id := range ids {
		patterns := strings.Join(g.members[id].patterns, " ")
		classes[patterns] = append(classes[patterns], n)
	}
	all := make(map[string][]int, len(g.topics))
	for _, members := range classes {
		first := g.members[ids[members[0]]]
		for name, t := range g.topics {
			if t.isRemoved || !first.reads(name) {
				continue
			}
			if all[name] == nil {
				all[name] = members
				continue
			}
			all[name] = slices.Concat(all[name], members)
			slices.Sort(all[name])
		}
	}
	return all
}

// MatchesAny reports whether one of the patterns selects a topic.
func MatchesAny[S string | []byte](patterns []string, subject S) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool { return address.Match(pattern, subject) })
}
