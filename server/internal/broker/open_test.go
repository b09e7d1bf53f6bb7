package broker

import (
	"testing"

	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
)

func TestAdvanceEpochsReopensCutLogOfNewTopic(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.source.cut.Store(&storage.Cut{Dirty: true})
		f.create("")
		equal(f, "stored epochs", f.stored().Epochs, "[1 0]")
		equal(f, "epoch of the log", f.part(0).Log().Epoch(), 1)
	})
}

func TestEndOfClosedLogIncludesUploadedRecords(t *testing.T) {
	for name, row := range map[string]struct {
		uploadedEnd record.Offset
		create      bool
		end         record.Offset
		claimed     record.Epoch
	}{
		"longer log":                 {2, true, 3, 1},
		"longer bucket":              {5, true, 5, 1},
		"preview of a longer bucket": {5, false, 5, 0},
	} {
		runRow(t, name, func(f *fixture) {
			topic := f.create("tier=on")
			f.restart(func(f *fixture) {
				f.editManifest(func(m *manifest.Manifest) { *m = m.Trim(row.uploadedEnd, 0) })
				end, err := f.opener.endOfClosedLog(f.Context(), topic, 0, 0, row.create)
				f.must(err)
				equal(f, "end", end, row.end)
				f.editManifest(func(m *manifest.Manifest) { equal(f, "claimed epoch", m.Epoch, row.claimed) })
			})
		})
	}
}
