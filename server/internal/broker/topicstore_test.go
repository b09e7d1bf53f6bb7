package broker

import (
	"context"
	"io"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

func TestUnassignKeepsAssignmentsOfTopicThatMayExist(t *testing.T) {
	for name, row := range map[string]struct {
		reason      error
		isAdopted   bool
		assignments int
	}{
		"refused":         {catalog.ErrExists, false, 0},
		"unknown outcome": {io.EOF, false, 2},
		"adopted":         {catalog.ErrExists, true, 2},
	} {
		runRow(t, name, func(f *fixture) {
			joinCluster(f)
			meta := f.create("").Meta
			meta.Adopt = row.isAdopted
			f.metadata.unassign(f.Context(), f.store, meta, row.reason)
			parts, _ := catalog.Parts(f.Context(), f.store, meta.ID)
			equal(f, "assignments", len(parts), row.assignments)
		})
	}
}

// slowPlugins are the plugins of a machine that is ten times slower than usual.
type slowPlugins struct{ *fakePlugins }

func (slowPlugins) Stretch(usual time.Duration) time.Duration { return 10 * usual }

func (p slowPlugins) Metadata(ctx context.Context) (metadata.Store, error) {
	return p.store, backoff.Sleep(ctx, 2*metadataTimeout)
}

func TestSlowMachineWaitsLongerForTheMetadata(t *testing.T) {
	withFixture(t, func(f *fixture) {
		ts := &topicStore{pool: slowPlugins{f.source}}
		_, err := ts.connect(f.Context())
		f.must(err)
	})
}
