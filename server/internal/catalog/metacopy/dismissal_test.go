package metacopy

import (
	"encoding/json"
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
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

func TestDismissalCountsOnlyFromTheSameAddressesAndHistory(t *testing.T) {
	copyAt := func(source, lost metadata.Version, process string) *Copy {
		sourceKey, lostKey := catalog.MarkKey(0, "one"), catalog.MarkKey(0, "two")
		return &Copy{Mark: source, Position: Position{Versions: map[string]metadata.Version{sourceKey: source, lostKey: lost}}, Keys: map[string]string{
			"/brokers/1": `{"directory":"one","address":"first:1"}`,
			sourceKey:    `{"saved":7}`,
			lostKey:      fmt.Sprintf(`{"process":%q}`, process),
		}}
	}
	own := copyAt(8, 20, "current")
	for name, row := range map[string]struct {
		from    *Copy
		address string
		want    bool
	}{
		"the same state":                      {own, "first:1", true},
		"the others went on":                  {copyAt(30, 21, "current"), "first:1", true},
		"this broker went on, and restarted":  {copyAt(7, 9, "earlier"), "first:1", true},
		"a current snapshot elsewhere":        {own, "drill:1", false},
		"a copy that ran with all brokers":    {copyAt(30, 30, "copied"), "first:1", false},
		"a copy that ran without this broker": {copyAt(30, 19, "current"), "first:1", false},
	} {
		var d catalog.Dismissal
		text := row.from.dismiss("two", []report{{Directory: "one", Address: row.address}, {Address: "moved:1"}})
		if err := json.Unmarshal([]byte(text), &d); err != nil {
			t.Fatal(err)
		}
		if got := own.isDismissedBy(d, "two"); got != row.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
