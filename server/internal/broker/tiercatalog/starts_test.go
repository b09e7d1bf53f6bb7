package tiercatalog

import (
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
)

func TestStartsKeepHighestStartUntilManifestHasIt(t *testing.T) {
	for name, row := range map[string]struct {
		start, want record.Offset
	}{
		"after the manifest's start": {11, 11},
		"stored in the manifest":     {10, 0},
	} {
		runRow(t, name, func(f *fixture) {
			starts := f.tiering.starts
			folder := tier.FolderOf(historyID, 0)
			for _, start := range []record.Offset{row.start - 1, row.start, 1} {
				f.must(starts.Raise(f.Context(), folder, "us", start))
			}
			equal(f, "start for another owner", starts.Of(folder, "them"), 0)
			f.must(f.tiering.tendStarts(f.Context()))
			f.must(starts.Load(f.Context()))
			equal(f, "start", starts.Of(folder, "us"), row.want)
		})
	}
}
