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
	for _, m := range state.StaticMembers() {
		ids = append(ids, m.ID)
	}
	slices.Sort(ids)
	all := []answer.MemberInfo{}
	for _, id := range slices.Compact(ids) {
		var absent M
		all = append(all, answer.MemberInfo{ID: id, Connected: connected[id] != absent, Topics: patterns[id], Partitions: owned[id]})
	}
	return all
}
