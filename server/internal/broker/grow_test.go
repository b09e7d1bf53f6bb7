package broker

import (
	"io"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

func TestFailedGrowthDeletesOnlyNewPartitions(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.create("")
		f.source.openErrs = map[partition.ID]error{3: io.EOF}
		f.wantCode(f.AlterTopic(f.Context(), "t", Alteration{Partitions: 4, AcceptReorder: true}), errcode.StorageUnavailable)
		equal(f, "logs", f.logCount(), 2)
		equal(f, "is growing", f.stored().Grow != nil, false)
	})
}

func TestShrinkKeepsPartitionsOfCompletedGrowth(t *testing.T) {
	withFixture(t, func(f *fixture) {
		before := f.create("")
		f.must(f.AlterTopic(f.Context(), "t", Alteration{Partitions: 3, AcceptReorder: true}))
		f.must(f.shrinkLocked(f.Context(), f.store, before, 3))
		equal(f, "logs", f.logCount(), 3)
	})
}

func TestCatchUpFinishesGrowthOnlyAfterItsCreatorStops(t *testing.T) {
	for name, row := range map[string]struct {
		running    []int32
		partitions int
	}{
		"creator runs":        {[]int32{2}, 2},
		"creator has stopped": {nil, 3},
	} {
		runRow(t, name, func(f *fixture) {
			joinCluster(f)
			f.cluster.others = others{running: row.running, listed: true}
			f.create("")
			f.editStored(func(m *catalog.Topic) {
				m.Grow = &partition.Plan{Kind: m.Plan.Kind, Partitions: 3}
				m.Creator = &catalog.BrokerIncarnation{Broker: 2}
			})
			f.must(f.reconcile(f.Context()))
			equal(f, "partitions", f.stored().Partitions, row.partitions)
			err := f.AlterTopic(f.Context(), "t", Alteration{Partitions: 4, AcceptReorder: true})
			equal(f, "accepts another growth", err == nil, row.running == nil)
		})
	}
}
