package broker

import (
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func TestPrepareRaisesOnlyTheFormatOfAStandaloneServer(t *testing.T) {
	for name, row := range map[string]struct {
		prepare step
		want    errcode.Code
		format  int
	}{
		"standalone":       {unchanged, "", Level},
		"partly upgraded":  {joinCluster, errcode.NotSupported, LevelMin},
		"upgraded cluster": {func(f *fixture) { joinCluster(f); f.cluster.state.Level = Level }, "", LevelMin},
	} {
		runRow(t, name, func(f *fixture) {
			row.prepare(f)
			f.wantCode(f.Levels().Prepare("a feature"), row.want)
			text, err := vfs.ReadFile(f.data.FS, filepath.Join(f.data.Path, "meta.properties"))
			f.must(err)
			first, _, _ := strings.Cut(string(text), "\n")
			equal(f, "format", first, "format="+strconv.Itoa(row.format))
		})
	}
}
