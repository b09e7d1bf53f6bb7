package roster

import (
	"context"
	"testing"

	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

func TestCheckDeletedOmitsMarkerOnlyForDeletedTopic(t *testing.T) {
	for name, row := range map[string]struct {
		stored []catalog.Topic
		err    error
		want   bool
	}{
		"deleted":              {stored: []catalog.Topic{{ID: "2"}}, want: true},
		"not served yet":       {stored: []catalog.Topic{{ID: "1"}}},
		"metadata store fails": {err: context.DeadlineExceeded},
	} {
		if fault := checkDeleted("1", func() ([]catalog.Topic, error) { return row.stored, row.err }); (fault == nil) != row.want {
			t.Errorf("%s: got %v, want deleted=%t", name, fault, row.want)
		}
	}
}
