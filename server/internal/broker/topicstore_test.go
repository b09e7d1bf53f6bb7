package broker

import (
	"io"
	"testing"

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
