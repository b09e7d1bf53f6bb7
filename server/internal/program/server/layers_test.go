//go:build linux || darwin

package server

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/test/harness/membroker"
)

func TestRecordingTopicsReturnsOnlyChangedTopics(t *testing.T) {
	b := membroker.Start(t).Broker
	create := func(name, subjects string) string {
		t.Helper()
		set := setting.Defaults()
		set.Subjects = subjects
		topic, err := b.CreateTopic(t.Context(), name, broker.NewTopic{Partitions: 1, Set: set})
		if err != nil {
			t.Fatal(err)
		}
		return topic.Meta.ID
	}
	recording := recordingTopics{broker: b}
	expect := func(id string, partitions int) {
		t.Helper()
		if got := recording.changed(); len(got) != 1 || got[0].ID != id || len(got[0].Partitions) != partitions {
			t.Errorf("got %+v, want topic %s with %d partitions", got, id, partitions)
		}
		if got := recording.changed(); len(got) > 0 {
			t.Errorf("got %+v without a change", got)
		}
	}
	create("plain", "")
	first := create("first", "first.>")
	expect(first, 1)
	expect(create("second", "second.>"), 1)
	if err := b.AlterTopic(t.Context(), "first", broker.Alteration{Partitions: 2, AcceptReorder: true}); err != nil {
		t.Fatal(err)
	}
	expect(first, 2)
}
