package catalog

import (
	"slices"
	"testing"
)

func TestLoadsSpreadLeadersSuccessorsAndReplicas(t *testing.T) {
	for brokers := 3; brokers <= 5; brokers++ {
		loads := NewLoads([]int32{1, 2, 3, 4, 5}[:brokers])
		pairs, copies := map[[2]int32]int{}, map[int32]int{}
		const partitions = 60
		for range partitions {
			replicas := []int32{loads.Leader()}
			replicas = append(replicas, loads.Followers(replicas, 2)...)
			pairs[[2]int32(replicas)]++
			for _, id := range slices.Compact(slices.Sorted(slices.Values(replicas))) {
				copies[id]++
			}
		}
		for pair, n := range pairs {
			if n != partitions/brokers/(brokers-1) || copies[pair[0]] < 3*partitions/brokers-1 {
				t.Fatalf("%d brokers: leaders and successors %v, replicas %v", brokers, pairs, copies)
			}
		}
	}
}
