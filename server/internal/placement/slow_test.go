package placement

import (
	"slices"
	"testing"
)

func TestSlowBrokerGetsReplicasOnlyWhereItIsNeeded(t *testing.T) {
	for _, test := range []struct {
		name      string
		racks     [4]string
		partition Partition
		want      bool
	}{
		{"other brokers suffice", [4]string{}, Partition{Wanted: 3}, false},
		{"all brokers are needed", [4]string{}, Partition{Wanted: 4}, true},
		{"it has the only other rack", [4]string{"x", "x", "x", "y"}, Partition{Wanted: 3}, true},
		{"the brokers are uneven", [4]string{}, Partition{Replicas: []int32{1, 2, 3}}, false},
		{"existing replicas share a rack", [4]string{"x", "x", "x", "y"}, Partition{Replicas: []int32{1, 2, 3}}, true},
	} {
		var brokers []Broker
		for i, rack := range test.racks {
			brokers = append(brokers, Broker{ID: int32(i + 1), Rack: rack, Slow: i == 3})
		}
		moves, _ := Plan(brokers, slices.Repeat([]Partition{test.partition}, 8), Balance)
		if got := slices.ContainsFunc(moves, func(m Move) bool { return slices.Contains(m.To, 4) }); got != test.want {
			t.Errorf("%s: %v", test.name, moves)
		}
	}
}
