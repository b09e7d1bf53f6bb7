package tier

import (
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
)

func TestReleaseNeedsAllRecordsInBucket(t *testing.T) {
	for name, row := range map[string]struct {
		prepare    step
		isReleased bool
	}{
		"all uploaded":          {unchanged, true},
		"one more local record": {func(f *fixture) { f.rewriteLocal(0, 7, "value") }, false},
		"missing object":        {loseSecondObject, false},
		"deposed":               {depose, false},
	} {
		runRow(t, name, func(f *fixture) {
			f.rewriteLocal(0, 6, "value")
			f.upload()
			row.prepare(f)
			err := f.log.Release(f.Context(), map[int64]sequence.Position{5: {Count: 2}})
			equal(f, fmt.Sprint("success with the error ", err), err == nil, row.isReleased)
			equal(f, "is released", f.stored().Released, row.isReleased)
			equal(f, "has the import", f.stored().Imports[5].Count == 2, row.isReleased)
		})
	}
}

func TestOwnUploadedEndExcludesUploadsOfNextOwner(t *testing.T) {
	for name, row := range map[string]struct {
		owner string
		want  record.Offset
	}{
		"own manifest": {"us", 6},
		"taken over":   {"them", 4},
	} {
		l := &Log{identity: Identity{Owner: "us"}}
		equal(t, "before the manifest is loaded", l.OwnUploadedEnd(), 0)
		l.view.Store(&view{Stored: &Stored{Manifest: manifest.Manifest{Owner: row.owner, Inherited: 4, End: 6}}})
		equal(t, name, l.OwnUploadedEnd(), row.want)
	}
}
