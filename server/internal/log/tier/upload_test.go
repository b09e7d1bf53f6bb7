package tier

import (
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/membucket"
)

func TestUploadBacklogListsClosedAndDecidedSegments(t *testing.T) {
	for name, row := range map[string]struct {
		prepare step
		end     record.Offset
		want    error
	}{
		"all decided":            {unchanged, 6, nil},
		"two segments decided":   {func(f *fixture) { f.decided = 4 }, 4, nil},
		"one record undecided":   {func(f *fixture) { f.decided = 3 }, 2, nil},
		"nothing decided":        {func(f *fixture) { f.decided = 0 }, 0, nil},
		"start inside a segment": {func(f *fixture) { f.must(f.log.Trim(f.Context(), 3)) }, 6, nil},
		"after a failed step":    {func(f *fixture) { f.log.isStuck.Store(true) }, 2, nil},
		"second object refused": {func(f *fixture) { f.refuse(membucket.Put, testFolder.Key(manifest.NamePrefix(2)), objects.ErrDenied) },
			2, objects.ErrDenied},
		"manifest refused":        {func(f *fixture) { f.refuse(membucket.Put, testFolder.ManifestKey(), objects.ErrDenied) }, 0, objects.ErrDenied},
		"sweep during the upload": {func(f *fixture) { f.editManifest(func(m *manifest.Manifest) { m.Sweeps++ }) }, 0, manifest.ErrOvertaken},
		"lost token":              {loseOwner, 0, errNotOwner},
		"deposed":                 {depose, 0, errDeposed},
	} {
		runRow(t, name, func(f *fixture) {
			f.claim()
			row.prepare(f)
			equal(f, "has a backlog", f.log.HasBacklog(), f.decided > 0)
			_, err := f.log.uploadBacklog(f.Context())
			f.wantError(err, row.want)
			equal(f, "uploaded end", f.stored().End, row.end)
			if row.end > 0 {
				equal(f, "first uploaded offset", f.stored().Objects[0].Base, f.stored().Start)
			}
			if f.ownerErr != nil || f.leaderErr != nil {
				equal(f, "objects", f.objectCount(), 0)
			}
		})
	}
}

func TestUploadAddsNoObjectsWhileManifestIsRefused(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.claim()
		f.refuse(membucket.Put, testFolder.ManifestKey(), objects.ErrDenied)
		for range 2 {
			_, err := f.log.uploadBacklog(f.Context())
			f.wantError(err, objects.ErrDenied)
			equal(f, "objects", f.objectCount(), 3)
		}
	})
}

func TestPutDescribesItsPredecessorInFooter(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.decided = 4
		f.upload()
		f.editManifest(func(m *manifest.Manifest) { *m = m.Trim(1, 0).Sweep(0) })
		f.decided = 7
		f.upload()
		_, info, err := f.bucket.Read(f.Context(), f.objectKey(2))
		f.must(err)
		footer, err := f.bucket.readFooter(f.Context(), testFolder.name(info), info)
		f.must(err)
		equal(f, "start, listed end, sweeps and leader", fmt.Sprint(footer.Start, footer.Listed, footer.Sweeps, footer.Leader), "1 4 1 {us 3}")
		equal(f, "previous batch", footer.Previous, manifest.BatchIDOf(batchAt(3, "value")))
	})
}

func TestFillRejectsGapInLogWithoutGaps(t *testing.T) {
	withFixture(t, func(f *fixture) {
		batches := localBatches{files: f.files, next: 7, end: 9}
		_, err := batches.fill(9)
		equal(f, "error", err, "the local log lacks the offsets 7 to 8")
	})
}
