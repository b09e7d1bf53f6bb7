package placement

import (
	"fmt"
	"slices"
	"testing"
)

func TestCensusGivesThePlanOfAllPartitions(t *testing.T) {
	brokers := []Broker{{ID: 1}, {ID: 2}, {ID: 3}, {ID: 4}}
	var census Census
	var all []Partition
	sizes := make(map[string]int)
	for i := range 200 {
		topic := fmt.Sprint("t", i%70)
		added := Partition{Topic: topic, Wanted: 1 + i%2}
		census.Set("deleted", 0, []int32{1, 2})
		census.Remove("deleted")
		fixed := census.Fixed(topic)
		got, _ := Plan(brokers, append(fixed, added), Repair)
		want, _ := Plan(brokers, append(all, added), Repair)
		if !slices.Equal(got[0].To, want[0].To) || len(fixed) > 4*4+sizes[topic] {
			t.Fatalf("partition %d: %v from %d entries, want %v", i, got, len(fixed), want)
		}
		census.Set(topic, sizes[topic], []int32{3})
		census.Set(topic, sizes[topic], got[0].To)
		sizes[topic]++
		all = append(all, Partition{Topic: topic, Replicas: got[0].To, Fixed: true})
	}
}
