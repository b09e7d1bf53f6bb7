package tiercatalog

import (
	"testing"

	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
)

func TestNextTierCreatesManifestsOnlyForOwnNewPartitions(t *testing.T) {
	for name, row := range map[string]struct {
		prepare    step
		partitions int32
		keys       int
		want       error
	}{
		"no growth":                         {unchanged, 2, 3, nil},
		"growth":                            {unchanged, 4, 5, nil},
		"attached":                          {attach, 4, 3, nil},
		"taken over":                        {giveAway, 4, 3, manifest.ErrForeign},
		"used partition of another owner":   {func(f *fixture) { giveAwaySecond(f); f.meta.Partitions = 1 }, 2, 3, manifest.ErrForeign},
		"unused partition of another owner": {func(f *fixture) { f.editManifest(2, func(m *manifest.Manifest) { *m = manifest.New("them") }) }, 3, 4, nil},
		"full bucket":                       {fillStore, 4, 3, objects.ErrFull},
		"new history":                       {func(f *fixture) { f.meta.Tier = catalog.Tier{} }, 2, 2, nil},
		"new history during a growth":       {func(f *fixture) { f.meta.Tier = catalog.Tier{}; f.meta.Grow = &partition.Plan{Partitions: 4} }, 2, 4, nil},
	} {
		runRow(t, name, func(f *fixture) {
			row.prepare(f)
			got, err := f.tiering.NextTier(f.Context(), &f.meta, true, row.partitions)
			f.wantError(err, row.want)
			f.must(f.tiering.deleteLeftovers(f.Context()))
			equal(f, "keys", len(f.store.Keys(got.ID)), row.keys)
			equal(f, "end of an existing partition", f.manifestOf(1).End, 10)
		})
	}
}
