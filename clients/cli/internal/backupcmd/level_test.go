package backupcmd

import (
	"encoding/json"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
)

func TestRunHasTheFormatOfThePreviousReleaseUnlessItNeedsLevel11(t *testing.T) {
	for name, row := range map[string]struct {
		run    run
		format int
		part   string
	}{
		"empty":         {run{}, 5, ""},
		"wrapped user":  {run{Users: []json.RawMessage{[]byte(`[9,{"name":"a"}]`)}}, 5, ""},
		"plain group":   {run{Groups: []backup.Group{{Name: "g"}}}, 5, ""},
		"damaged group": {run{Groups: []backup.Group{{Name: "g", Damage: "unreadable"}}}, 6, "group g"},
	} {
		if part := new(restoring).partOfLevel11(&row.run); part != row.part || row.run.format() != row.format {
			t.Errorf("%s: got format %d and the part %q", name, row.run.format(), part)
		}
	}
}
