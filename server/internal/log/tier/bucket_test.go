package tier

import (
	"context"
	"fmt"
	"io"
	"testing"

	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/membucket"
)

func TestWriteRecognisesOnlyItsOwnUnconfirmedAttempt(t *testing.T) {
	for name, row := range map[string]struct {
		stored string
		want   error
	}{
		"own content":   {"ours", nil},
		"other content": {"theirs", objects.ErrConflict},
	} {
		runRow(t, name, func(f *fixture) {
			f.store.Intercept(func(context.Context, membucket.Call, func() error) error {
				f.store.Intercept(nil)
				f.store.Write("key", []byte(row.stored))
				return io.ErrUnexpectedEOF
			})
			_, err := f.bucket.Write(f.Context(), "key", []byte("ours"), objects.Condition{Absent: true})
			f.wantError(err, row.want)
		})
	}
}

func TestWriteManifestReplacesEachVersionOnce(t *testing.T) {
	withFixture(t, func(f *fixture) {
		first, err := f.bucket.ReadManifest(f.Context(), testFolder)
		f.must(err)
		_, err = f.bucket.WriteManifest(f.Context(), testFolder, first.Manifest, first.Version)
		f.must(err)
		for _, outdated := range []objects.Version{"", first.Version} {
			_, err = f.bucket.WriteManifest(f.Context(), testFolder, first.Manifest, outdated)
			f.wantError(err, objects.ErrConflict)
		}
	})
}

func TestListReadsAllPages(t *testing.T) {
	withFixture(t, func(f *fixture) {
		for i := range objects.ListMax + 1 {
			f.store.Write(fmt.Sprint("many/", i), nil)
		}
		all, err := f.bucket.List(f.Context(), "many/")
		f.must(err)
		equal(f, "objects", len(all), objects.ListMax+1)
	})
}
