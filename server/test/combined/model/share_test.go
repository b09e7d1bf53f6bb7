package model

import (
	"slices"
	"testing"
)

func TestShareGroupGetsEachRecordUntilItIsAccepted(t *testing.T) {
	check(t, []history{
		{name: "accepted", want: Redelivered, run: func(t *Topic) { t.AcceptShared(0, Acked); t.DeliverShared(at(0, 0)) }},
		{name: "unknown outcome", run: func(t *Topic) { t.AcceptShared(0, Unknown); t.DeliverShared(at(0, 0)) }},
		{name: "finished by the workers", run: func(t *Topic) { t.Acknowledge(0, Acked); t.DeliverShared(at(0, 0)) }},
		{name: "acceptance that was not copied", run: func(t *Topic) {
			synced := t.Backup()
			t.AcceptShared(0, Acked)
			t.FailOver(synced, 2, "forced promotion")
			t.DeliverShared(at(0, 0))
		}},
	})
	topic := New(Limits{})
	for id := range 3 {
		write(topic, id, Acked)
	}
	topic.AcceptShared(0, Acked)
	topic.AcceptShared(1, Unknown)
	if due := topic.DueShared(); !slices.Equal(due, []int{2}) {
		t.Errorf("the records %v are due, want [2]", due)
	}
}
