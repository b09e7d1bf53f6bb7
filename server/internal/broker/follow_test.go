package broker

import (
	"io"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func TestDropIfDeletedAsksMetadataStore(t *testing.T) {
	for name, row := range map[string]struct {
		prepare step
		logs    int
		want    errcode.Code
	}{
		"exists":       {unchanged, 2, ""},
		"deleted":      {deleteElsewhere, 0, ""},
		"failed read":  {loseMetadata, 2, errcode.MetadataUnavailable},
		"known outage": {func(f *fixture) { loseMetadata(f); f.cluster.state.Away = io.EOF }, 2, ""},
	} {
		runRow(t, name, func(f *fixture) {
			joinCluster(f)
			f.create("")
			row.prepare(f)
			f.wantCode(f.DropIfDeleted(f.Context(), "t"), row.want)
			equal(f, "logs", f.logCount(), row.logs)
		})
	}
}
