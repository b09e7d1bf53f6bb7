package broker

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

func TestGroupsGetReplicasBeforeMorePartitions(t *testing.T) {
	withFixture(t, func(f *fixture) {
		joinCluster(f)
		_, err := f.groups.Ensure(f.Context(), 0, setting.Defaults())
		f.must(err)
		f.join(4)
		f.cluster.state.Members = []Member{runningMember(1), runningMember(2), {Draining: true}}
		f.must(f.groups.Spread(f.Context()))
		equal(f, "partitions", f.groups.Topic().Meta.Partitions, 1)
		f.must(f.groups.Replicate(f.Context(), f.cluster.state))
		equal(f, "replicas", f.groups.Topic().Set.Replicas, 2)
		equal(f, "leader of a missing partition", f.groups.Leader(1), catalog.NoBroker)
	})
}
