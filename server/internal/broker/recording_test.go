package broker

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
)

func TestRecorderFollowsNewestSubjects(t *testing.T) {
	for name, row := range map[string]struct {
		next    setting.Topic
		subject string
		want    bool
	}{
		"new subject":    {setting.Topic{Subjects: "b.*"}, "b.x", true},
		"former subject": {setting.Topic{Subjects: "b.*"}, "a.x", false},
		"being restored": {setting.Topic{Subjects: "a.*", Restoring: true}, "a.x", false},
	} {
		table := newTable(nil)
		putTopic(table, "t", setting.Topic{Subjects: "a.*"})
		version := table.Version()
		putTopic(table, "t", row.next)
		got, _ := table.Recorder([]byte(row.subject))
		equal(t, name+": Recorder", got != nil, row.want)
		equal(t, name+": Recorders", len(table.Recorders(row.subject)) == 1, row.want)
		equal(t, name+": CheckRestoring", table.CheckRestoring(row.subject) != nil, row.next.Restoring)
		equal(t, name+": Version", table.Version(), version+1)
	}
}
