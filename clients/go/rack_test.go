package trunkline

import (
	"slices"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func TestFollowersInSelectsInSyncReplicasOfTheRack(t *testing.T) {
	m := Metadata{Unreachable: []int32{5}, Brokers: []Broker{
		{ID: 1, Port: 1, Rack: "a"}, {ID: 2, Port: 1, Rack: "b"}, {ID: 3, Port: 1, Rack: "b"},
		{ID: 4, Port: 1}, {ID: 5, Port: 1, Rack: "c"}, {ID: 6, Rack: "d"},
	}}
	for _, tt := range []struct {
		name, rack string
		partition  Partition
		want       []int32
	}{
		{"one follower", "b", Partition{Leader: 1, ISR: []int32{1, 2, 4}}, []int32{2}},
		{"two followers", "b", Partition{Leader: 1, ISR: []int32{1, 2, 3}}, []int32{2, 3}},
		{"the leader is in the rack", "b", Partition{Leader: 3, ISR: []int32{1, 2, 3}}, nil},
		{"out of sync", "b", Partition{Leader: 1, Replicas: []int32{1, 2, 4}, ISR: []int32{1, 4}}, nil},
		{"no rack option", "", Partition{Leader: 1, ISR: []int32{1, 4}}, nil},
		{"unknown rack, or a server that reports none", "z", Partition{Leader: 1, ISR: []int32{1, 2, 4}}, nil},
		{"unreachable", "c", Partition{Leader: 1, ISR: []int32{1, 5}}, nil},
		{"no address for clients", "d", Partition{Leader: 1, ISR: []int32{1, 6}}, nil},
		{"not running", "b", Partition{Leader: 1, ISR: []int32{1, 7}}, nil},
		{"offline for the answering broker", "b", Partition{Leader: 1, ISR: []int32{1, 2}, Error: errcode.StorageUnavailable}, nil},
	} {
		var got []int32
		for _, b := range m.followersIn(tt.rack, &tt.partition) {
			got = append(got, b.ID)
		}
		if !slices.Equal(got, tt.want) {
			t.Errorf("%s: got %v, want %v", tt.name, got, tt.want)
		}
	}
}
