package replication

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// countingStore accepts and counts commits.
type countingStore struct {
	metadata.Store
	commits atomic.Int64
}

func (*countingStore) Describe(context.Context) (metadata.Description, error) {
	return metadata.Description{}, nil
}

func (s *countingStore) Commit(context.Context, metadata.Txn) (metadata.Revision, error) {
	return metadata.Revision(s.commits.Add(1)), nil
}

func changeOf(partition int) catalog.PartChange {
	return catalog.PartChange{ID: catalog.PartID{TopicID: "a", Partition: partition}, Next: catalog.Alone(1, 0, 1)}
}

func TestOnlyALongTrickleOfProposalsIsGathered(t *testing.T) {
	for name, row := range map[string]struct {
		proposals  int
		every      time.Duration
		commitsMax int64
		waitMax    time.Duration
	}{
		"a few":   {10, time.Millisecond, 10, 0},
		"rare":    {100, time.Second, 100, 0},
		"trickle": {1000, time.Millisecond, 50, gatherTime},
	} {
		synctest.Test(t, func(t *testing.T) {
			store := new(countingStore)
			s := newBareAssignments(store)
			var writer, proposers sync.WaitGroup
			writer.Go(func() { s.writeAll(t.Context()) })
			t.Cleanup(writer.Wait)
			for partition := range row.proposals {
				proposers.Go(func() {
					begin := time.Now()
					s.commit(t.Context(), changeOf(partition))
					if waited := time.Since(begin); waited > row.waitMax {
						t.Errorf("%s: proposal %d has waited %v", name, partition, waited)
					}
				})
				<-time.After(row.every)
			}
			proposers.Wait()
			if n := store.commits.Load(); n == 0 || n > row.commitsMax {
				t.Errorf("%s: %d commits", name, n)
			}
		})
	}
}

func TestBatchLimitGrowsOnlyWhileTheStoreKeepsUp(t *testing.T) {
	const one = catalog.PartChangesMax
	for name, row := range map[string]struct {
		limit       int
		wasComplete bool
		took        time.Duration
		want        int
	}{
		"quick":    {one, true, 0, 2 * one},
		"largest":  {batchMax, true, 0, batchMax},
		"conflict": {batchMax, false, 0, one},
		"slow":     {batchMax, true, 2 * time.Second, one},
	} {
		if got := nextBatchLimit(row.limit, row.wasComplete, row.took); got != row.want {
			t.Errorf("%s: %d, want %d", name, got, row.want)
		}
	}
}

func TestAwaitCapacityWaitsOnlyInALargeBusyCluster(t *testing.T) {
	const many = batchMax + 1
	for name, row := range map[string]struct {
		partitions, queued int
		loads              int32
		isStale            bool
		want               time.Duration
	}{
		"short queue":  {many, batchMax, 0, false, 0},
		"long queue":   {many, many, 0, false, storeTime},
		"small load":   {10, 0, 1, false, 0},
		"large load":   {many, 0, 1, false, storeTime},
		"failing load": {many, 0, 1, true, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newBareAssignments(nil)
			for partition := range row.partitions {
				s.note(changeOf(partition).ID, catalog.Assignment{Revision: 1})
			}
			s.queue = make([]proposal, row.queued)
			s.loads.Store(row.loads)
			s.isStale.Store(row.isStale)
			begin := time.Now()
			s.awaitCapacity(t.Context())
			if waited := time.Since(begin); waited != row.want {
				t.Errorf("%s: waited %v, want %v", name, waited, row.want)
			}
		})
	}
}
