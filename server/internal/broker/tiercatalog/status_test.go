package tiercatalog

import (
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
)

func TestHasOwnRecordsUnlessBucketCertainlyHasAll(t *testing.T) {
	for name, row := range map[string]struct {
		status             tier.Status
		isUnanswered, want bool
	}{
		"empty log":       {tier.Status{}, false, false},
		"all uploaded":    {tier.Status{LocalBytes: 1, IsLoaded: true, Uploaded: 10}, false, false},
		"one more record": {tier.Status{LocalBytes: 1, IsLoaded: true, Uploaded: 9}, false, true},
		"other records":   {tier.Status{LocalBytes: 1, IsLoaded: true, Uploaded: 10, Problem: manifest.ErrDiverged}, false, true},
		"silent leader":   {tier.Status{}, true, true},
	} {
		runRow(t, name, func(f *fixture) {
			f.led = []LeaderLog{&fakeLog{status: row.status}}
			if !row.isUnanswered {
				f.remote = map[int]answer.Tier{1: {}}
			}
			equal(f, "has own records", f.tiering.HasOwnRecords(f.Context(), f.Current()), row.want)
		})
	}
}
