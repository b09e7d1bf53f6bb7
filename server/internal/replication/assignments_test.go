package replication

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/metadata/embedded"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// faultyStore replaces the first commit.
type faultyStore struct {
	metadata.Store
	first func(t metadata.Txn) error
}

func (s *faultyStore) Commit(ctx context.Context, t metadata.Txn) (metadata.Revision, error) {
	if first := s.first; first != nil {
		s.first = nil
		return 0, first(t)
	}
	return s.Store.Commit(ctx, t)
}

// startWriter returns the assignments of n partitions of the topic "a". Brokers 1 and 2 have their first incarnation.
func startWriter(t *testing.T, n int) (*assignments, *faultyStore) {
	log := slog.New(slog.DiscardHandler)
	db, err := embedded.Open(embedded.Options{Path: filepath.Join(t.TempDir(), "meta.db"), Logger: log})
	if err != nil {
		t.Fatal(err)
	}
	store := &faultyStore{Store: db}
	s := newAssignments(func(context.Context) (metadata.Store, error) { return store, nil }, func(catalog.PartID) {}, log)
	_, err1 := catalog.UpdateBroker(t.Context(), db, catalog.Broker{ID: 1, Incarnation: 1})
	_, err2 := catalog.UpdateBroker(t.Context(), db, catalog.Broker{ID: 2, Incarnation: 1})
	err3 := catalog.PutParts(t.Context(), db, &catalog.Topic{Name: "a", ID: "a"}, 0, slices.Repeat([]catalog.Assignment{catalog.Alone(1, 0, 1)}, n))
	_, err4 := s.load(t.Context(), db)
	if err := errors.Join(err1, err2, err3, err4); err != nil {
		t.Fatal(err)
	}
	var writer sync.WaitGroup
	writer.Go(func() { s.writeAll(t.Context()) })
	t.Cleanup(func() { writer.Wait(); _ = db.Close() })
	return s, store
}

// nextEpoch returns a change that needs the first incarnation of a broker.
func nextEpoch(s *assignments, partition int, broker int32) catalog.PartChange {
	c := catalog.PartChange{ID: catalog.PartID{TopicID: "a", Partition: partition}, Current: []replica.Incarnation{{Broker: broker, Number: 1}}}
	c.Next, _ = s.get(c.ID)
	c.Next.Epoch++
	return c
}

func TestCommitReturnsOnlyWithAKnownOutcome(t *testing.T) {
	for _, test := range []struct {
		name    string
		arrives bool
		err     error
		epoch   record.Epoch
	}{
		{"answer is lost", true, metadata.ErrUnknown, 1},
		{"request is lost or late", false, metadata.ErrUnknown, 1},
		{"store refuses", false, metadata.ErrUnavailable, 0},
	} {
		t.Run(test.name, func(t *testing.T) {
			s, store := startWriter(t, 1)
			store.first = func(txn metadata.Txn) error {
				if test.arrives {
					_, _ = store.Store.Commit(t.Context(), txn)
				}
				return test.err
			}
			c := nextEpoch(s, 0, 1)
			s.commit(t.Context(), c)
			known, _ := s.get(c.ID)
			stored, err := catalog.Parts(t.Context(), store, "a")
			if err != nil || known.Epoch != test.epoch || stored[0].Version != known.Version {
				t.Errorf("known is %+v, stored %+v, %v", known, stored, err)
			}
		})
	}
}

func TestCommitRefusesOnlyTheChangesOfAnOldIncarnation(t *testing.T) {
	const n = 2*catalog.PartChangesMax + 1
	s, store := startWriter(t, n)
	if _, err := catalog.UpdateBroker(t.Context(), store, catalog.Broker{ID: 2, Incarnation: 2, Version: 1}); err != nil {
		t.Fatal(err)
	}
	var changes []catalog.PartChange
	for i := range n {
		changes = append(changes, nextEpoch(s, i, int32(2-i%2)), nextEpoch(s, i, int32(2-i%2)))
	}
	s.commit(t.Context(), changes...)
	for _, c := range changes {
		if a, _ := s.get(c.ID); int(a.Epoch) != c.ID.Partition%2 || int(a.Version) != 1+c.ID.Partition%2 {
			t.Fatalf("partition %d: %+v", c.ID.Partition, a)
		}
	}
}

func TestFencedChangeReadsTheAssignmentsOnlyAfterAnUnknownOutcome(t *testing.T) {
	for firstErr, want := range map[error]record.Epoch{&metadata.ConflictError{Key: "/brokers/2"}: 0, metadata.ErrUnknown: 1} {
		s, store := startWriter(t, 2)
		unseen := nextEpoch(s, 1, 1) // no watch runs
		changeErr := catalog.ChangeParts(t.Context(), store, []catalog.PartChange{unseen})
		_, err := catalog.UpdateBroker(t.Context(), store, catalog.Broker{ID: 2, Incarnation: 2, Version: 1})
		if err != nil || changeErr != nil {
			t.Fatal(err, changeErr)
		}
		store.first = func(metadata.Txn) error { return firstErr }
		s.commit(t.Context(), nextEpoch(s, 0, 2))
		if a, _ := s.get(unseen.ID); a.Epoch != want {
			t.Errorf("after %v, the other partition has epoch %d", firstErr, a.Epoch)
		}
	}
}

func TestConflictReadsOnlyItsAssignment(t *testing.T) {
	s, store := startWriter(t, 3)
	if err := catalog.ChangeParts(t.Context(), store, []catalog.PartChange{nextEpoch(s, 0, 2), nextEpoch(s, 2, 2)}); err != nil {
		t.Fatal(err)
	}
	s.commit(t.Context(), nextEpoch(s, 0, 1), nextEpoch(s, 1, 1))
	for partition, want := range []record.Epoch{1, 1, 0} { // no watch runs
		if a, _ := s.get(catalog.PartID{TopicID: "a", Partition: partition}); a.Epoch != want {
			t.Errorf("partition %d: %+v", partition, a)
		}
	}
}

func TestDequeueVisitsOnlyTheStartOfALongQueue(t *testing.T) {
	s := newAssignments(nil, func(catalog.PartID) {}, slog.New(slog.DiscardHandler))
	completed := 0
	propose := func(partition int, version metadata.Version) {
		s.propose(catalog.PartChange{ID: catalog.PartID{Partition: partition}, Next: catalog.Assignment{Version: version}}, func() { completed++ })
	}
	const current, outdated = 0, 1
	propose(0, outdated)
	propose(0, current) // the next proposal for this partition must wait for another batch
	for partition := range catalog.PartChangesMax {
		propose(partition, current)
	}
	propose(1, outdated)
	for i, want := range []struct{ batch, completed int }{{catalog.PartChangesMax, 1}, {1, 2}, {0, 2}} {
		if batch := s.dequeue(catalog.PartChangesMax); len(batch) != want.batch || completed != want.completed {
			t.Errorf("call %d: %d proposals, and %d are completed; want %+v", i, len(batch), completed, want)
		}
	}
}

func TestChangedAfterReturnsTheOldestChangesUpToTheLimit(t *testing.T) {
	s, _ := startWriter(t, 5)
	for after, want := range map[uint64][]uint64{0: {1, 2}, 2: {3, 4}, 3: {4, 5}, 4: {5}, 5: nil} {
		var got []uint64
		for _, a := range s.changedAfter(after, 2) {
			got = append(got, a.number)
		}
		slices.Sort(got)
		if !slices.Equal(got, want) {
			t.Errorf("after %d: %v, want %v", after, got, want)
		}
	}
}

func TestChangeOfADeletedPartitionBlocksNoOtherWhileLoadsFail(t *testing.T) {
	s, store := startWriter(t, 3)
	s.isStale.Store(true)
	deleted, kept, unseen := nextEpoch(s, 0, 1), nextEpoch(s, 1, 1), nextEpoch(s, 2, 1)
	changeErr := catalog.ChangeParts(t.Context(), store, []catalog.PartChange{unseen})
	_, err := store.Commit(t.Context(), metadata.Txn{Deletes: []string{catalog.PartsPrefix + "a/0"}})
	if err != nil || changeErr != nil {
		t.Fatal(err, changeErr)
	}
	s.commit(t.Context(), deleted, kept)
	if a, _ := s.get(kept.ID); a.Epoch != 1 {
		t.Errorf("the other partition has %+v", a)
	}
	if a, _ := s.get(unseen.ID); a.Epoch != 0 {
		t.Error("the change has needed a read of all assignments")
	}
}

func TestListMovingFollowsTheTargetsOfAssignments(t *testing.T) {
	s, store := startWriter(t, 1)
	id := catalog.PartID{TopicID: "deleted"}
	note := func(revision metadata.Revision, target []int32) {
		a := catalog.Alone(1, 0, 1)
		a.Revision = revision
		a.Target = target
		s.note(id, a)
	}
	load := func() {
		if _, err := s.load(t.Context(), store); err != nil {
			t.Fatal(err)
		}
	}
	for _, step := range []struct {
		name   string
		change func()
		want   int
	}{
		{"a move begins", func() { note(1, []int32{2}) }, 1},
		{"an old assignment arrives", func() { note(1, nil) }, 1},
		{"the move ends", func() { note(2, nil) }, 0},
		{"another move begins", func() { note(3, []int32{2}) }, 1},
		{"the assignment is deleted", func() { s.forget(id, 3) }, 0},
		{"it arrives again", func() { note(1, []int32{2}) }, 1},
		{"the store lacks it", load, 0},
	} {
		step.change()
		if got := s.listMoving(); len(got) != step.want {
			t.Errorf("%s: %v are moving", step.name, got)
		}
	}
}
