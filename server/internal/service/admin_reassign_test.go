package service

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/cluster/balance"
)

func TestNewCountChangesReplicasOnlyIfAllPartitionsAgree(t *testing.T) {
	topic := &broker.Topic{Meta: catalog.Topic{Partitions: 2}, Set: setting.Topic{Replicas: 2}}
	for name, row := range map[string]struct {
		first, second []int32
		keepsCount    bool
		want          int
	}{
		"all fewer": {[]int32{1}, []int32{2}, false, 1},
		"forbidden": {[]int32{1}, []int32{2}, true, 0},
		"one fewer": {[]int32{1}, []int32{1, 2}, false, 0},
		"unchanged": {[]int32{1, 3}, []int32{1, 2}, false, 0},
	} {
		r := Reassign{Targets: map[partition.ID][]int32{0: row.first, 1: row.second}, KeepsCount: row.keepsCount}
		expect(t, name, r.newCount(topic), row.want)
	}
}

func TestSetReplicasNeedsAlterOnTheTopic(t *testing.T) {
	a := topicAdmin{&withoutTopics(t).allow("all, deny alter topic:t").Caller}
	expectCode(t, "denied", a.setReplicas(t.Context(), "t", balance.Reassignment{}, 1), errcode.NotAllowed)
}
