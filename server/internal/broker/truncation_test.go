package broker

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
)

func TestNoteTruncationReportsTopicAsAltered(t *testing.T) {
	table := newTable(nil)
	table.NoteTruncation(putTopic(table, "t", setting.Topic{}).Meta.ID)
	names, _, _ := table.Altered(0)
	equal(t, "altered topics", names, "[t]")
	equal(t, "changes", table.Version(), 2)
}
