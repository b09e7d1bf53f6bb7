package tiercatalog

import (
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
)

func TestInspectCompletesDescriptionFromManifests(t *testing.T) {
	for name, row := range map[string]struct {
		third manifest.Manifest
		want  string
	}{
		"failed growth":              {manifest.New("us"), "2 true false"},
		"released partition":         {manifest.Manifest{Owner: "us", Handover: manifest.Handover{Released: true}}, "3 true false"},
		"partition in use":           {manifest.Manifest{Owner: "us"}, "3 false false"},
		"partition of another owner": {manifest.Manifest{Owner: "them"}, "3 false true"},
	} {
		runRow(t, name, func(f *fixture) {
			markReleased(f)
			f.editManifest(2, func(m *manifest.Manifest) { *m = row.third })
			got, err := Inspect(f.Context(), f.tiering.bucket, DescriptionOf(&f.meta))
			f.must(err)
			equal(f, "partitions, released and shared", fmt.Sprint(got.Partitions, got.IsReleased, got.IsShared), row.want)
		})
	}
}
