package roster_test

import (
	"slices"
	"testing"

	"github.com/trunkline-mq/trunkline/server/internal/broker"
)

func TestTransactionalTopicsFollowTheChangesOfTopics(t *testing.T) {
	r, jobs := start(t)
	expect := func(after string, want ...*broker.Topic) {
		t.Helper()
		if got := r.TransactionalTopics(); !slices.Equal(got, want) {
			t.Errorf("after %s: got %d topics, want %d in their newest version", after, len(got), len(want))
		}
	}
	expect("the creation")
	if fault := r.Broker().UseTransactions(t.Context(), jobs); fault != nil {
		t.Fatal(fault)
	}
	expect("the first transaction", jobs.Current())
	expect("no change", jobs.Current())
	if err := r.Broker().DeleteTopic(t.Context(), "jobs", jobs.Meta.ID); err != nil {
		t.Fatal(err)
	}
	expect("the deletion")
}
