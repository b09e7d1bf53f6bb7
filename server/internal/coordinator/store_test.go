package coordinator

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

func TestSnapshotOfSeveralEntriesHasAllOffsets(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.create("", "")
		for id := range partition.ID(positionsPerEntry + 1) {
			f.group().state.Put(group.StoredPosition{Position: group.Position{Partition: group.Partition{Topic: "wide", ID: id}}, TopicID: "w"})
		}
		takeSnapshot(f)
		f.expect("entries", f.entries.End(), 2)
		f.expect("offsets", len(f.stored().Positions), positionsPerEntry+1)
		fillDisk(f)
		f.expect("outcome on a full disk", f.await(f.group().snapshotLocked), errcode.StorageFull)
	})
}
