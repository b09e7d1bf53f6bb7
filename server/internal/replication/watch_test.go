package replication

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// listedRevision is the revision of each list of a slowStore.
const listedRevision = 10

// slowStore is an empty store whose lists take some time.
type slowStore struct {
	metadata.Store
	listTime time.Duration
}

func (s slowStore) List(ctx context.Context, _ string) (metadata.Snapshot, error) {
	return metadata.Snapshot{Revision: listedRevision}, backoff.Sleep(ctx, s.listTime)
}

func newBareAssignments(store metadata.Store) *assignments {
	return newAssignments(func(context.Context) (metadata.Store, error) { return store, nil }, func(catalog.PartID) {}, slog.New(slog.DiscardHandler))
}

func TestAssignmentsAreStaleUntilALoadSucceeds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &assignmentWatch{assignments: newBareAssignments(nil)}
		if _, err := w.begin(t.Context(), slowStore{listTime: time.Hour}); err == nil || !w.assignments.isStale.Load() {
			t.Errorf("a list that hangs: %v", err)
		}
		if _, err := w.begin(t.Context(), slowStore{listTime: 9 * time.Second}); err != nil || w.assignments.isStale.Load() {
			t.Errorf("a slow list: %v", err)
		}
	})
}

func TestWatchResumesOnceAfterEachProgress(t *testing.T) {
	w := &assignmentWatch{assignments: newBareAssignments(nil)}
	for _, step := range []struct {
		name  string
		event metadata.Revision // 0: none
		want  metadata.Revision
	}{
		{"start", 0, listedRevision},
		{"interrupted, perhaps inside a revision", 20, 19},
		{"further progress", 30, 29},
		{"the same event again", 30, listedRevision},
		{"interrupted again", 40, 39},
		{"the resumed watch has failed", 0, listedRevision},
	} {
		if step.event > 0 {
			deletion := metadata.Event{Entry: metadata.Entry{Key: catalog.PartsPrefix + "a/0", Revision: step.event}, Deleted: true}
			if err := w.apply(t.Context(), []metadata.Event{deletion}); err != nil {
				t.Fatal(err)
			}
		}
		if got, err := w.begin(t.Context(), slowStore{}); got != step.want || err != nil {
			t.Errorf("%s: revision %d, %v; want %d", step.name, got, err, step.want)
		}
	}
}
