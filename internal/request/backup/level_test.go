package backup

import (
	"bytes"
	"encoding/json"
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

func TestOwnerWithAnIDNeedsLevel7(t *testing.T) {
	for g, want := range map[*Group]bool{{Owner: "ann"}: false, {Owner: "ann#1"}: true, {Consumer: []byte(`{"owner":"ann#1"}`)}: true} {
		if g.NeedsLevel7() != want {
			t.Errorf("%+v: %t", g, !want)
		}
	}
}

func TestOnlyAnExactStreamWithTransactionsNeedsLevel8(t *testing.T) {
	for stream, want := range map[string]bool{`{}`: false, `{"exact":"on"}`: true} {
		topic := Topic{Logs: []Log{{Transactions: true}}}
		topic.Stream = []byte(stream)
		if got := topic.NeedsLevel8(); got != want {
			t.Errorf("%s: got %t", stream, got)
		}
	}
}

func TestWrapUserMakesABackupRuleUnreadableBeforeLevel9(t *testing.T) {
	for action, want := range map[string]bool{"backup": true, "kafka:all": false} {
		text := []byte(`{"name":"a","rules":[{"action":"` + action + `","on":{"kind":"cluster"}}]}`)
		wrapped := WrapUser(text)
		isReadableAtLevel8 := json.Valid(bytes.Trim(wrapped, "[]"))
		if UserNeedsLevel9(wrapped) != want || isReadableAtLevel8 == want || !json.Valid(wrapped) || !bytes.Equal(UnwrapUser(wrapped), text) {
			t.Errorf("%s is wrapped as %s", text, wrapped)
		}
	}
}

func TestOptionsThatEarlierVersionsIgnoreNeedLevel9(t *testing.T) {
	for config, want := range map[string]bool{
		`{}`: false, `{"compression":"s2","consumer_limits":{"max_ack_pending":-1}}`: false, `{"no_ack":true}`: true,
		`{"persist_mode":"async"}`: true, `{"consumer_limits":{"inactive_threshold":1}}`: true, `{"priority_policy":"overflow"}`: true,
	} {
		stored := json.RawMessage(`{"config":` + config + "}")
		if got := (&Topic{Stream: stored}).NeedsLevel9() || (&Group{Consumer: stored}).NeedsLevel9(); got != want {
			t.Errorf("%s: got %v", config, got)
		}
	}
}
