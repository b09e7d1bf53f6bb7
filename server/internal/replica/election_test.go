package replica

import (
	"slices"
	"testing"
)

func TestReviewElectsAndShrinks(t *testing.T) {
	a, b, c, none, withdrawn := Incarnation{1, 1}, Incarnation{2, 1}, Incarnation{3, 1}, Incarnation{}, Incarnation{Broker: 3}
	type set = []Incarnation
	for _, test := range []struct {
		name         string
		inSync, live set
		leader       Incarnation
		want         set
	}{
		{"all live", set{a, b, c}, set{a, b, c}, a, set{a, b, c}},
		{"follower is dead", set{a, b, c}, set{a, b}, a, set{a, b}},
		{"leader has restarted", set{a, b, c}, set{{1, 2}, b, c}, b, set{b, c}},
		{"next replica is not in sync", set{a, c}, set{b, c}, c, set{a, c}},
		{"none in sync lives", set{a, b, withdrawn}, set{c}, none, set{a, b, withdrawn}},
		{"withdrawn entry goes before a dead one", set{a, b, withdrawn}, set{b, c}, b, set{a, b}},
	} {
		before := Assignment{Epoch: 1, Leader: a, Replicas: []int32{1, 2, 3}, InSync: test.inSync}
		lives := func(one Incarnation) bool { return slices.Contains(test.live, one) }
		got, _ := before.Review(2, lives)
		_, again := got.Review(2, lives)
		if got.Leader != test.leader || !slices.Equal(got.InSync, test.want) || (got.Epoch > 1) != (got.Leader != a) || again {
			t.Errorf("%s: %+v, changes again: %v", test.name, got, again)
		}
	}
}

func TestNewReplicaCountsOnceItWasInSync(t *testing.T) {
	a, b := Incarnation{1, 1}, Incarnation{2, 1}
	grown := Assignment{Replicas: []int32{1}}.WithReplicas(a, []int32{2, 3})
	left := grown.WithInSync([]Incarnation{a, b}).WithInSync([]Incarnation{a})
	if grown.MinInSync(2) != 1 || left.MinInSync(2) != 2 || left.MinInSync(3) != 2 {
		t.Errorf("%+v, then %+v", grown, left)
	}
}

func TestOnlyALossFromTheInSyncSetBeginsAnEpoch(t *testing.T) {
	one, two, three := Incarnation{1, 1}, Incarnation{2, 1}, Incarnation{3, 1}
	before := Assignment{Epoch: 4, Leader: one, InSync: []Incarnation{one, two}}
	for name, row := range map[string]struct {
		next  Assignment
		epoch int
	}{
		"a loss":            {before.WithInSync([]Incarnation{one}), 5},
		"an exchange":       {before.WithInSync([]Incarnation{one, three}), 5},
		"a new member":      {before.WithInSync([]Incarnation{one, two, three}), 4},
		"a renewed entry":   {before.WithInSync([]Incarnation{one, {2, 2}}), 4},
		"with a new leader": {before.WithLeader(two).WithInSync([]Incarnation{two}), 5},
	} {
		if got := row.next.WithEpochAfterLoss(before); int(got.Epoch) != row.epoch || got.Leader != row.next.Leader {
			t.Errorf("%s: %+v", name, got)
		}
	}
}
