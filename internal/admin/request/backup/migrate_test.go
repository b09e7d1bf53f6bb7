package backup

import (
	"testing"
)

func TestSchedulesWithoutTheirStateAreVoid(t *testing.T) {
	topic := Topic{Logs: []Log{{End: 5}, {End: 5, Schedules: Schedules{From: 2, Cluster: "c"}}}}
	if topic.VoidUnknownSchedules() {
		t.Error("a plain topic loses schedules")
	}
	topic.Stream = []byte(`{"config":{"allow_msg_schedules":true}}`)
	if !topic.VoidUnknownSchedules() || topic.Logs[0].Schedules.From != 5 || topic.Logs[1].Schedules.From != 2 {
		t.Errorf("the logs are %+v", topic.Logs)
	}
}

func TestUnwrapUserReadsTheFormsOfAllReleases(t *testing.T) {
	const user = `{"name":"a","rules":[]}`
	for _, stored := range []string{user, "[" + user + "]", "[9," + user + "]"} {
		if got := UnwrapUser([]byte(stored)); string(got) != user {
			t.Errorf("%s is read as %s", stored, got)
		}
	}
}
