package share

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

func TestAssignDividesAndKeepsPartitions(t *testing.T) {
	type topics = map[string]int32
	three := topics{"t": 3}
	for name, row := range map[string]struct {
		members []*Subscriber
		want    string
	}{
		"one each":     {[]*Subscriber{{three, nil}, {three, nil}, {three, nil}}, "[{t 0}][{t 1}][{t 2}]"},
		"one joins":    {[]*Subscriber{{three, nil}, {three, Assignment{"t": {0, 1, 2}}}}, "[{t 2}][{t 0} {t 1}]"},
		"one has left": {[]*Subscriber{{three, Assignment{"t": {2}}}, {three, Assignment{"t": {0}}}}, "[{t 1} {t 2}][{t 0}]"},
		"grown topic":  {[]*Subscriber{{topics{"t": 2}, Assignment{"t": {0}}}, {topics{"t": 1}, Assignment{"t": {0}}}}, "[{t 0}][{t 1}]"},
		"same topics":  {[]*Subscriber{{topics{"t": 1, "u": 1}, nil}, {topics{"t": 1, "u": 1}, nil}}, "[{t 0}][{u 0}]"},
		"other topics": {[]*Subscriber{{topics{"t": 1, "u": 2}, nil}, {topics{"t": 1}, nil}, {}}, "[{t 0} {u 0} {u 1}][{t 0}][]"},
	} {
		Assign(row.members)
		got := ""
		for _, m := range row.members {
			got += fmt.Sprint(m.Assigned.places())
		}
		if got != row.want {
			t.Errorf("%s: got %s, want %s", name, got, row.want)
		}
	}
}

func TestAssignStaysCompleteAndBalancedThroughChanges(t *testing.T) {
	for seed := range uint64(200) {
		r := rand.New(rand.NewPCG(seed, 0))
		topics := map[string]int32{"t": 1 + r.Int32N(12)}
		all := []*Subscriber{{Topics: topics}}
		for range 40 {
			switch i, step := r.IntN(len(all)), r.IntN(10); {
			case step == 0:
				topics["t"]++
			case step < 5 && len(all) > 1:
				all = slices.Delete(all, i, i+1)
			default:
				all = slices.Insert(all, i, &Subscriber{Topics: topics})
			}
			Assign(all)
			members := make([]int, topics["t"])
			var loads []int
			for _, m := range all {
				loads = append(loads, len(m.Assigned["t"]))
				for _, id := range m.Assigned["t"] {
					members[id]++
				}
			}
			if slices.Min(members) == 0 || slices.Min(loads) == 0 || slices.Max(loads) > slices.Min(loads)+1 {
				t.Fatalf("seed %d: the partitions have %v members, and the members have %v partitions", seed, members, loads)
			}
		}
	}
}
