package group

import (
	"maps"
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// DescribeMembers lists the connected members of a group and the absent ones that may return, ordered by id.
func DescribeMembers[M comparable](state *Group, connected map[string]M, patterns map[string][]string) []answer.MemberInfo {
	owned := make(map[string]int)
	for _, p := range state.Positions() {
		owned[state.Owner(p.Partition)]++
	}
	ids := slices.Collect(maps.Keys(connected))
	for id, m := range state.members {
		if m.static || m.kafka != nil {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	all := []answer.MemberInfo{}
	for _, id := range slices.Compact(ids) {
		if m := state.kafka[id]; m != nil {
			all = append(all, answer.MemberInfo{
				ID: id, Connected: m.connected, Topics: append([]string{}, m.patterns...), Partitions: len(m.owned),
				Address: m.kafka.Address, ClientName: m.kafka.Client,
			})
			continue
		}
		var absent M
		all = append(all, answer.MemberInfo{ID: id, Connected: connected[id] != absent, Topics: patterns[id], Partitions: owned[id]})
	}
	return all
}
