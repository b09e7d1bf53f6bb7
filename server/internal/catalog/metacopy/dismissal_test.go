package metacopy

import (
	"testing"

	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

func TestOnlyARecoveryFromTheNewestStateOfABrokerContinuesTheCluster(t *testing.T) {
	c := &Copy{Position: Position{Generation: 1}, Keys: map[string]string{
		"/brokers/1":              `{"directory":"one"}`,
		catalog.MarkKey(1, "one"): `{"saved":7}`,
	}}
	for name, row := range map[string]struct {
		dismissal catalog.Dismissal
		want      bool
	}{
		"the copy that the mark names":    {catalog.Dismissal{Source: "one", Generation: 1, Mark: 7}, true},
		"a copy that was saved later":     {catalog.Dismissal{Source: "one", Generation: 1, Mark: 8}, true},
		"a backup":                        {catalog.Dismissal{Source: "one", Generation: 1, Mark: 6}, false},
		"a backup from before a recovery": {catalog.Dismissal{Source: "one", Generation: 0, Mark: 99}, false},
		"a backup that recovered twice":   {catalog.Dismissal{Source: "one", Generation: 2, Mark: 99}, false},
		"a directory that was replaced":   {catalog.Dismissal{Source: "old", Generation: 1, Mark: 99}, false},
	} {
		if got := c.isContinuedBy(row.dismissal); got != row.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
