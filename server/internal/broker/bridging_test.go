package broker

import (
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func TestStoreFlowStoresEndsOfExportsAndPositionsOfImports(t *testing.T) {
	withFixture(t, func(f *fixture) {
		id := f.create("").Meta.ID
		for _, flow := range []bridging.Flow{{Name: "out", Export: &bridging.Export{}}, {Name: "in", Import: &bridging.Import{}}} {
			f.must(f.StoreFlow(f.Context(), f.topic(), bridging.Change{Flow: flow, TopicID: id}))
		}
		f.wantCode(f.StoreFlow(f.Context(), f.topic(), bridging.Change{TopicID: "old"}), errcode.ProducerFenced)
		flows := f.stored().Bridging.Flows
		equal(f, "ends", flows[0].Export.Ends, "[3 0]")
		_, err := f.topic().ImportPositions(f.Context(), flows[1].Producer())
		f.must(err)
		_, err = f.topic().ImportPositions(f.Context(), 1)
		f.wantCode(err, errcode.StorageUnavailable)
		l, err := f.topic().backupLog(f.Context(), 0)
		f.must(err)
		equal(f, "end and imports in a backup", fmt.Sprint(l.End, len(l.Imports)), "3 1")
	})
}
