package broker

import (
	"errors"
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/server/internal/placement"
)

func TestChosenReplicasNeedTheTopicsCounts(t *testing.T) {
	for name, row := range map[string]struct {
		chosen  ChosenReplicas
		isValid bool
	}{
		"no choice":           {nil, true},
		"complete":            {ChosenReplicas{{1, 2}, {2, 1}}, true},
		"too few partitions":  {ChosenReplicas{{1, 2}}, false},
		"too many partitions": {ChosenReplicas{{1, 2}, {1, 2}, {1, 2}}, false},
		"no broker":           {ChosenReplicas{{1, 2}, {}}, false},
		"repeated broker":     {ChosenReplicas{{1, 2}, {2, 2}}, false},
		"unequal replicas":    {ChosenReplicas{{1, 2}, {1, 2, 3}}, false},
	} {
		if err := row.chosen.CheckCounts(2, 2); (err == nil) != row.isValid || err != nil && !errors.Is(err, ErrAssignment) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestPlaceAtKeepsTheChoiceOrRefusesIt(t *testing.T) {
	p := placer{
		brokers: []placement.Broker{{ID: 1}, {ID: 2}, {ID: 3, State: placement.Away}, {ID: 4, State: placement.Leaving}, {ID: 5}},
		running: map[int32]int64{1: 1, 2: 1, 4: 1, 5: 1}, active: []int32{1, 2}, lacking: []int32{5},
	}
	for name, row := range map[string]struct {
		replicas []int32
		want     string // leader, replicas and ISR
	}{
		"all run":        {[]int32{2, 1}, "2 [2 1] [2 1]"},
		"first is down":  {[]int32{3, 1}, "1 [3 1] [1]"},
		"all are down":   {[]int32{3}, "refused"},
		"drained":        {[]int32{1, 4}, "refused"},
		"lacks a store":  {[]int32{1, 5}, "refused"},
		"unknown broker": {[]int32{1, -1}, "refused"},
	} {
		a, err := p.placeAt(row.replicas)
		got := fmt.Sprint(a.Leader, a.Replicas, a.InSyncBrokers())
		if err != nil && errors.Is(err, ErrAssignment) {
			got = "refused"
		}
		if got != row.want {
			t.Errorf("%s: got %s, want %s", name, got, row.want)
		}
	}
}
