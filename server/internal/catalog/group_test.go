package catalog

import (
	"context"
	"strconv"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// countingStore counts transactions.
type countingStore struct {
	metadata.Store
	commits int
}

func (s *countingStore) Commit(ctx context.Context, t metadata.Txn) (metadata.Revision, error) {
	s.commits++
	return s.Store.Commit(ctx, t)
}

func TestSaveCheckpointsSharesTransactionsAndDeletesOldParts(t *testing.T) {
	s := &countingStore{Store: open(t)}
	all := make([]*Checkpoint, 100)
	for i := range all {
		all[i] = &Checkpoint{GroupID: strconv.Itoa(i), Positions: []Position{{Topic: "t", Next: record.Offset(i)}}}
	}
	large := all[23] // its parts are in two transactions
	for id := range partition.ID(100) {
		large.Positions = append(large.Positions, Position{Topic: "large", Partition: id})
	}
	save := func(commits int) {
		t.Helper()
		s.commits = 0
		if err := SaveCheckpoints(t.Context(), s, all...); err != nil || s.commits != commits {
			t.Fatalf("%d transactions, want %d: %v", s.commits, commits, err)
		}
		want := map[string]Checkpoint{}
		for _, c := range all {
			want[c.GroupID] = *c
		}
		got, err := Checkpoints(t.Context(), s)
		if diff := cmp.Diff(want, got); err != nil || diff != "" {
			t.Fatal(err, diff)
		}
	}
	save(5)
	large.Positions = large.Positions[:1]
	save(4)
}

func TestUnreadableGroupIsListedAndCanBeDeleted(t *testing.T) {
	for _, value := range []string{"{", `{"name":"other","id":"1"}`, `{"name":"jobs:a.b","id":"1","settings":{"max_deliver":5}}`} {
		s := open(t)
		put := metadata.Put{Key: Group{Name: "jobs:a.b"}.key(), Value: []byte(value)}
		if _, err := s.Commit(t.Context(), metadata.Txn{Puts: []metadata.Put{put}}); err != nil {
			t.Fatal(err)
		}
		all, err := Groups(t.Context(), s)
		if err != nil || len(all) != 1 || all[0].Name != "jobs:a.b" || all[0].Damage == "" {
			t.Fatalf("%s: got %+v, %v", value, all, err)
		}
		if err := DeleteGroup(t.Context(), s, all[0]); err != nil {
			t.Fatal(err)
		}
		if all, err := Groups(t.Context(), s); err != nil || len(all) != 0 {
			t.Errorf("%s: after the deletion: %+v, %v", value, all, err)
		}
	}
}
