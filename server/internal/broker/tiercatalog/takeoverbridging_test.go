package tiercatalog

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
)

func TestTakenBridgingContinuesImportAfterLastRecord(t *testing.T) {
	for name, row := range map[string]struct {
		uploadedEnd record.Offset
		handover    manifest.Handover
		want        uint64
	}{
		"log ends with the bucket":   {10, manifest.Handover{Imports: map[int64]sequence.Position{7: {Count: 5}}}, 5},
		"log is longer":              {9, manifest.Handover{Imports: map[int64]sequence.Position{7: {Count: 5}}}, 9},
		"import has written nothing": {10, manifest.Handover{HasAllImports: true}, 2},
		"bucket lacks the position":  {10, manifest.Handover{}, 9},
	} {
		runRow(t, name, func(f *fixture) {
			f.meta.Bridging.Flows = []bridging.Flow{{Name: "in", Import: &bridging.Import{Producer: 7, Initial: []sequence.Position{{Count: 2}}}}}
			source := &Topic{Description: DescriptionOf(&f.meta), Parts: []Part{{End: row.uploadedEnd, Handover: row.handover}}}
			source.Cluster = "them"
			got, err := takenBridging(f.Context(), f.Current(), source, true)
			f.must(err)
			equal(f, "position", got.Flows[0].Import.Initial[0].Count, row.want)
			equal(f, "keeps its producer id", got.Flows[0].Producer() == 7, false)
			equal(f, "earlier clusters", got.Clusters, "[them]")
		})
	}
}
