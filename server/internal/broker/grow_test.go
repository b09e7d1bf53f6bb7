package broker

import (
	"io"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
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
