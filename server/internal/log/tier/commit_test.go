package tier

import (
	"fmt"
	"io"
	"testing"

	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
)

func TestReloadReportsLogThatCannotContinueBucket(t *testing.T) {
	for name, row := range map[string]struct {
		prepare        step
		want, conflict error
	}{
		"same records":             {unchanged, nil, nil},
		"ends at the uploaded end": {func(f *fixture) { f.rewriteLocal(0, 6, "value") }, nil, nil},
		"one record shorter":       {func(f *fixture) { f.rewriteLocal(0, 5, "value") }, manifest.ErrBehind, manifest.ErrBehind},
		"other records":            {func(f *fixture) { f.rewriteLocal(5, 6, "other") }, manifest.ErrDiverged, manifest.ErrDiverged},
		"other owner":              {giveAway, manifest.ErrForeign, manifest.ErrForeign},
		"deleted history":          {deleteHistory, manifest.ErrDeleted, nil},
		"missing manifest":         {func(f *fixture) { f.store.Remove(testFolder.ManifestKey()) }, objects.ErrMissing, nil},
		"damaged manifest":         {func(f *fixture) { f.store.Write(testFolder.ManifestKey(), []byte("x")) }, manifest.ErrDamaged, nil},
	} {
		runRow(t, name, func(f *fixture) {
			f.upload()
			row.prepare(f)
			f.wantError(f.log.Reload(f.Context()), row.want)
			f.wantError(f.log.Conflict(), row.conflict)
		})
	}
}

func TestCommitWritesOnlyForPresentLeaderAndOwner(t *testing.T) {
	for name, row := range map[string]struct {
		prepare step
		want    error
	}{
		"leader":           {unchanged, nil},
		"concurrent write": {func(f *fixture) { f.editManifest(func(m *manifest.Manifest) { m.Sweeps++ }) }, nil},
		"deposed":          {depose, errDeposed},
		"later epoch":      {electLaterLeader, manifest.ErrStale},
		"lost token":       {loseOwner, errNotOwner},
		"other owner":      {giveAway, manifest.ErrForeign},
		"deleted history":  {deleteHistory, manifest.ErrDeleted},
		"other records":    {func(f *fixture) { f.rewriteLocal(0, 7, "other") }, manifest.ErrDiverged},
	} {
		runRow(t, name, func(f *fixture) {
			f.upload()
			equal(f, "claimed epoch", f.stored().Epoch, 3)
			row.prepare(f)
			_, err := f.log.commit(f.Context(), func(m manifest.Manifest) (manifest.Manifest, error) { return m.Trim(1, 0), nil })
			f.wantError(err, row.want)
			equal(f, "is stored", f.stored().Start == 1, row.want == nil)
			equal(f, "is visible", f.log.Manifest().Start == 1, row.want == nil)
		})
	}
}

func TestFollowDropsOnlyLocalRecordsThatBucketHas(t *testing.T) {
	for name, row := range map[string]struct {
		end    record.Offset
		value  string
		isCopy bool
		want   error
		local  string
	}{
		"empty log":                        {0, "", false, nil, "6 6"},
		"uploaded records":                 {3, "value", false, nil, "6 6"},
		"records below the uploaded start": {2, "value", false, manifest.ErrDiverged, "0 2"},
		"shorter with other records":       {3, "other", false, manifest.ErrDiverged, "0 3"},
		"longer":                           {7, "value", false, nil, "0 7"},
		"longer with other records":        {7, "other", false, manifest.ErrDiverged, "0 7"},
		"complete copy":                    {6, "other", true, nil, "0 6"},
		"shorter copy":                     {5, "other", true, nil, "6 6"},
	} {
		runRow(t, name, func(f *fixture) {
			f.upload()
			f.must(f.log.Trim(f.Context(), 2))
			f.rewriteLocal(0, row.end, row.value)
			f.reopen(Identity{IsAttached: true, IsCopy: row.isCopy})
			f.wantError(f.log.Reload(f.Context()), row.want)
			equal(f, "local start and end", fmt.Sprint(f.files.LogStart(), f.files.End()), row.local)
		})
	}
}

func TestClaimUncleanPrefersUploadedRecords(t *testing.T) {
	for name, row := range map[string]struct {
		prepare    step
		continues  bool
		reusedFrom record.Offset
		want       error
	}{
		"longer log":     {unchanged, true, 7, nil},
		"shorter log":    {func(f *fixture) { f.rewriteLocal(0, 5, "value") }, false, 6, nil},
		"other records":  {func(f *fixture) { f.rewriteLocal(0, 7, "other") }, false, 6, nil},
		"older manifest": {resetManifest, true, 7, nil},
		"lost token":     {loseOwner, false, 0, errNotOwner},
		"other owner":    {giveAway, false, 0, manifest.ErrForeign},
		"unknown starts": {func(f *fixture) { f.startsErr = io.EOF }, false, 0, io.EOF},
	} {
		runRow(t, name, func(f *fixture) {
			f.upload()
			row.prepare(f)
			end, continues, err := f.bucket.ClaimUnclean(f.Context(), testFolder, manifest.Leader{Owner: "us", Epoch: 9}, f.files)
			f.wantError(err, row.want)
			equal(f, "continues", continues, row.continues)
			equal(f, "is claimed", f.stored().Epoch == 9, row.want == nil)
			if err == nil {
				equal(f, "end", end, 6)
				equal(f, "first reused offset", f.stored().SharedEnd(99, 0), row.reusedFrom)
				equal(f, "strays stay until", f.stored().StraysAfter, f.files.End())
			}
		})
	}
}
