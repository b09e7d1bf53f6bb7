package coordinator

import (
	"context"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
)

// keyStore keeps only the keys of its transactions.
type keyStore struct {
	metadata.Store
	keys map[string]bool
}

func (s keyStore) Commit(_ context.Context, txn metadata.Txn) (metadata.Revision, error) {
	for _, p := range txn.Puts {
		s.keys[p.Key] = true
	}
	for _, key := range txn.Deletes {
		delete(s.keys, key)
	}
	return 0, nil
}

func TestCheckpointLeavesNoCopyOfAGroupDeletedMeanwhile(t *testing.T) {
	c := stalledCoordinator(t)
	addPlainGroups(t, c, "kept", "deleted")
	groups := c.groups.all()
	for _, g := range groups {
		storePosition(g, "orders")
	}
	c.groups.get("deleted").deleted = true
	store := keyStore{keys: make(map[string]bool)}
	err := saveCheckpoints(t.Context(), store, groups)
	keys := slices.Collect(maps.Keys(store.keys))
	if err != nil || len(keys) != 1 || !strings.Contains(keys[0], "kept") {
		t.Errorf("keys %v, error %v", keys, err)
	}
}

func TestCheckpointStaysDueUntilAllOffsetsAreCopied(t *testing.T) {
	type row struct {
		before func(*fixture)
		isDue  bool
	}
	runRows(t, map[string]row{
		"copied":               {nothing, false},
		"metadata store fails": {failMetadata, true},
		"pending commit":       {func(f *fixture) { f.beginCommit(4) }, true},
	}, func(f *fixture, row row) {
		f.apply(commitAt(3), row.before)
		cp := checkpointer{f.c.env, f.c.groups}
		f.expect("has failed", cp.checkpoint(f.Context()) != nil, f.store.failure != nil)
		f.expect("due", f.group().hasChanged(), row.isDue)
	})
}
