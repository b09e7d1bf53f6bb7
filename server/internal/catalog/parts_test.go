package catalog

import (
	"context"
	"errors"
	"testing"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// failing is a store that fails after a number of commits.
type failing struct {
	metadata.Store
	left int
}

func (f *failing) Commit(ctx context.Context, t metadata.Txn) (metadata.Revision, error) {
	if f.left == 0 {
		return 0, errors.New("the broker was killed")
	}
	f.left--
	return f.Store.Commit(ctx, t)
}

const partsID = "0123456789abcdef0123456789abcdef"

func TestInterruptedDeletionOfAssignmentsLeavesNoGap(t *testing.T) {
	s := open(t)
	const count = partition.CountMax // more than one transaction
	all := make([]Assignment, count)
	for i := range all {
		all[i] = Alone(1, 0, 1)
	}
	if err := PutParts(t.Context(), s, &Topic{Name: "t", ID: partsID}, 0, all); err != nil {
		t.Fatal(err)
	}
	if err := DeleteParts(t.Context(), &failing{s, 1}, partsID); err == nil {
		t.Fatal("one transaction was enough")
	}
	snap, err := s.List(t.Context(), PartsPrefix)
	if err != nil {
		t.Fatal(err)
	}
	left, err := Parts(t.Context(), s, partsID)
	if err != nil || len(left) == 0 || len(left) == count || len(left) != len(snap.Entries) {
		t.Errorf("%d assignments are left in %d keys: %v", len(left), len(snap.Entries), err)
	}
	if err := DeleteParts(t.Context(), s, partsID); err != nil {
		t.Fatal(err)
	}
	if left, err = Parts(t.Context(), s, partsID); err != nil || len(left) != 0 {
		t.Errorf("%d assignments are left: %v", len(left), err)
	}
}

func TestMissingAssignmentAffectsOnlyItsTopic(t *testing.T) {
	s := open(t)
	other := "f" + partsID[1:]
	for _, id := range []string{partsID, other} {
		if err := PutParts(t.Context(), s, &Topic{Name: "t", ID: id}, 0, []Assignment{Alone(1, 0, 1), Alone(2, 0, 1), Alone(3, 0, 1)}); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := s.Commit(t.Context(), metadata.Txn{Deletes: []string{partKey(partsID, 1)}}); err != nil {
		t.Fatal(err)
	}
	all, err := AllParts(t.Context(), s)
	if err != nil || len(all[partsID]) != 1 || len(all[other]) != 3 {
		t.Errorf("%d and %d assignments, %v", len(all[partsID]), len(all[other]), err)
	}
}
